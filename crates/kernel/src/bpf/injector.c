// The eBPF program of ../injector.rs. Run scripts/bpf after a change.

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

char licence[] SEC("license") = "Dual MIT/GPL";

// The index of the interface at which frames arrive.
__u32 interface;

// Returns 0 or a negative errno.
SEC("classifier") int inject(struct __sk_buff *skb) {
    return bpf_clone_redirect(skb, interface, BPF_F_INGRESS);
}
