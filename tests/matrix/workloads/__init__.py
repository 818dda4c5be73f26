"""Each subclass of `Workload` in a file of this folder is a row of the matrix."""
