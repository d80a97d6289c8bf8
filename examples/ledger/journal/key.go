package journal

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
)

// canonicalFormat identifies the encoding. Keys are stored permanently, so the encoding must not change: every imported
// entry would look new.
const canonicalFormat = "daybook-journal-entry-1"

// Canonical encodes an entry's content. Two entries have the same encoding if and only if they have the same date,
// description and postings. Postings are compared in order, by account, amount and commodity.
//
// The parts are the format's name, the date, the description, the number of postings, and each posting's account,
// [CanonicalAmount] and commodity. Each part is written as its length in bytes, in decimal, then a colon and the part.
// The account of a virtual posting includes its brackets.
func Canonical(e Entry) []byte {
	b := appendPart(nil, canonicalFormat)
	b = appendPart(b, e.Date.String())
	b = appendPart(b, e.Description)
	b = appendPart(b, strconv.Itoa(len(e.Postings)))
	for _, p := range e.Postings {
		b = appendPart(b, p.bracketed())
		b = appendPart(b, CanonicalAmount(p.Amount))
		b = appendPart(b, p.Commodity)
	}
	return b
}

func appendPart(b []byte, part string) []byte {
	b = strconv.AppendInt(b, int64(len(part)), 10)
	b = append(b, ':')
	return append(b, part...)
}

// Keyer derives the keys of one file's entries. It numbers equal entries, so that two identical coffees on one day get
// different keys, while the same file always yields the same keys. Use one Keyer per file, and pass the entries in file
// order. A Keyer is not safe for concurrent use.
type Keyer struct {
	counts map[[sha256.Size]byte]int
}

// NewKeyer returns a Keyer for one file.
func NewKeyer() *Keyer {
	return &Keyer{counts: make(map[[sha256.Size]byte]int)}
}

// Key returns the key of e, a SHA-256 hash in 64 lower-case hexadecimal digits. The hash covers the [Canonical]
// encoding of e and one more part: its number among the file's equal entries, counted from 1.
func (k *Keyer) Key(e Entry) string {
	content := Canonical(e)
	sum := sha256.Sum256(content)
	k.counts[sum]++
	key := sha256.Sum256(appendPart(content, strconv.Itoa(k.counts[sum])))
	return hex.EncodeToString(key[:])
}
