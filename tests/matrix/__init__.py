"""Every workload under every fault."""
