"""Every workload under every fault.

    workloads/    the rows, one file each, in the form of `workload`
    scenarios     the columns, made of `faults` and `disk_faults`
    stage         starts a cell's clusters
    cell          injects the faults, requires progress, and explains stalls
"""
