"""The files of a node: their format, the journal, compaction and retention."""
