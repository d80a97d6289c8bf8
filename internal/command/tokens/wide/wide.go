// Package wide encodes a mark of a consistency token that stands for many partitions. It uses the mark's list of stream
// hashes, so that a release that does not know such marks can still parse the token.
package wide

// These values are part of the text form of tokens.
const (
	firstHash  = 0xDA7B00C0
	secondHash = 0xDA7B00C1
	// MaxPartitions is the most partitions that a store can have.
	MaxPartitions = 4096
)

// Hashes returns the list of a mark whose position holds for any stream of the first n partitions.
func Hashes(n int) []uint32 { return []uint32{uint32(n), firstHash, secondHash} }

// Partitions returns the argument of [Hashes], or 0 for any other list.
func Partitions(hashes []uint32) int {
	if len(hashes) != 3 || hashes[0] > MaxPartitions || hashes[1] != firstHash || hashes[2] != secondHash {
		return 0
	}
	return int(hashes[0])
}
