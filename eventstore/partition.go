package eventstore

import "hash/fnv"

// DefaultPartitions is the number of partitions of a store, unless another number was chosen when it was created.
const DefaultPartitions = 64

// PartitionOf returns the partition of key in a store with n partitions. It is the 64-bit FNV-1a hash of the key's
// bytes (offset basis 0xcbf29ce484222325, prime 0x100000001b3; see draft-eastlake-fnv), modulo n.
//
// The function is part of the stored format and never changes. The SQL function partition_of computes the same value,
// and docs/format.md has test vectors.
func PartitionOf(key string, n int) int {
	h := fnv.New64a()
	h.Write([]byte(key))
	return int(h.Sum64() % uint64(n))
}
