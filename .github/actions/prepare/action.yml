name: Prepare the runner
description: Lets an Ubuntu 24.04 runner run .ci/run, which installs all other tools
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
    # Warnings are errors, and each new Rust has new ones. So the jobs use the version that Cargo.toml names.
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component rustfmt,clippy,llvm-tools
        echo "RUSTUP_TOOLCHAIN=$version" >> "$GITHUB_ENV"
    # .ci/run needs micromamba for the tools that Ubuntu lacks. The job on Arm needs none of them.
    - if: runner.arch == 'X64'
      shell: bash
      run: |
        "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge micromamba
        echo "$RUNNER_TEMP/tools/bin" >> "$GITHUB_PATH"
