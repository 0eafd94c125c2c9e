//! Plans the replica moves that balance a cluster, and the steps that carry them out.
