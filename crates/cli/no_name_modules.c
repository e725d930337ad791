// Keeps a static program from loading the modules that /etc/nsswitch.conf names, such as `systemd`, `sss` or `mdns4`. They
// would load the system's own glibc beside ours, and can crash the program. crates/host/src/names.rs asks them through `getent`.
//
// This is C, because the call would be `unsafe` in Rust, and must come before the first look-up.

#include <features.h>
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static program needs glibc 2.34 or newer, which reads /etc/hosts and asks DNS without modules"
#endif

__attribute__((constructor)) static void use_only_built_in_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
}
