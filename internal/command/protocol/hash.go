package protocol

import (
	"hash/fnv"

	"github.com/daybook-go/daybook/eventstore"
)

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

// StreamHash returns the 32-bit FNV-1a hash of the stream's text form. Tokens identify streams by this hash.
func StreamHash(s eventstore.StreamID) uint32 {
	h := fnv.New32a()
	h.Write([]byte(s.String()))
	return h.Sum32()
}
