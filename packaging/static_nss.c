// Linked into the static binary by `cargo xtask dist`.
//
// A static glibc loads the modules that the machine's nsswitch.conf names, such as mdns4_minimal or resolve. They bring
// a second glibc into the process, which can crash it. The sources "files" and "dns" are built in since glibc 2.34.

#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static build needs glibc 2.34 or later"
#endif

__attribute__((constructor)) static void use_built_in_name_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    // For the home directory when HOME is not set.
    __nss_configure_lookup("passwd", "files");
}
