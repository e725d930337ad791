name: Prepare the runner
description: Lets an Ubuntu 24.04 runner run .ci/run
runs:
  using: composite
  steps:
    # Ubuntu forbids unprivileged user namespaces. The suites use them to get their own network.
    - shell: bash
      run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
    # The suites start their own servers. Those of the packages would only take ports and CPU time.
    - shell: bash
      run: printf '#!/bin/sh\nexit 101\n' | sudo install -m 755 /dev/stdin /usr/sbin/policy-rc.d
    # The builds need more disk space than the runner has free.
    - shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
