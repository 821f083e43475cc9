// Zig lacks this header, from which Prometheus's process collector needs one function.
#include <mach/mach.h>

kern_return_t mach_vm_region(vm_map_t, mach_vm_address_t *, mach_vm_size_t *, vm_region_flavor_t,
                             vm_region_info_t, mach_msg_type_number_t *, mach_port_t *);
