package eventstore

import (
	"encoding/base64"
	"encoding/binary"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/tokens/wide"
)

// maxTokenStreams is the maximum number of stream hashes in a mark. A mark with more streams matches any stream.
const maxTokenStreams = 16

// Token is a consistency token, which lets a client read its own writes. An append or command returns a token, and a
// query can wait until its read model has processed the events that the token covers. A token holds the store's epoch
// and a [Mark] for each partition that it covers.
//
// A Token is small, immutable and safe for concurrent use. Its text form is opaque, and safe to use in HTTP headers and
// URLs. The zero Token needs no waiting. Use [Token.Merge] to combine the tokens of several commands.
type Token struct {
	epoch uuid.UUID
	marks []Mark // sorted by partition
}

// Mark is the part of a token that concerns one partition. It is for code that waits for tokens.
type Mark struct {
	Partition int
	Position  Position
	// Streams holds the sorted 32-bit FNV-1a hashes of at most 16 stream IDs. Nil means any stream.
	Streams []uint32
}

// MakeToken returns a token with the given epoch and marks, merging marks of the same partition. Stores make the tokens
// of appends, so an application needs it only in tests.
func MakeToken(epoch uuid.UUID, marks ...Mark) Token {
	t := Token{epoch: epoch}
	for _, m := range marks {
		t.marks = insertMark(t.marks, m)
	}
	return t
}

// Epoch returns the identity of the store history that the token belongs to. A restored database gets a new epoch.
func (t Token) Epoch() uuid.UUID { return t.epoch }

// Marks returns the token's marks, sorted by partition. The caller must not modify them.
func (t Token) Marks() []Mark { return t.marks }

// IsZero reports whether the token has no marks, and so needs no waiting.
func (t Token) IsZero() bool { return len(t.marks) == 0 }

// Merge returns a token that covers the writes of both t and other. It returns a [*HistoryError] if their epochs
// differ. In that case, discard the older token.
func (t Token) Merge(other Token) (Token, error) {
	switch {
	case other.IsZero():
		return t, nil
	case t.IsZero():
		return other, nil
	case t.epoch != other.epoch:
		return Token{}, &HistoryError{
			Reason: "tokens of two epochs were merged",
			Remedy: "keep the token of the latest command and drop the other",
		}
	}
	merged := Token{epoch: t.epoch, marks: slices.Clone(t.marks)}
	for _, m := range other.marks {
		merged.marks = insertMark(merged.marks, m)
	}
	return merged, nil
}

// insertMark adds m to the sorted marks, or merges it into the mark of the same partition.
func insertMark(marks []Mark, m Mark) []Mark {
	at, found := slices.BinarySearchFunc(marks, m, func(a, b Mark) int { return a.Partition - b.Partition })
	if !found {
		marks = slices.Insert(marks, at, m)
	}
	old := marks[at]
	if old.Position.After(m.Position) {
		m.Position = old.Position
	}
	streams := slices.Concat(old.Streams, m.Streams)
	slices.Sort(streams)
	streams = slices.Compact(streams)
	if len(old.Streams) == 0 || len(m.Streams) == 0 || len(streams) > maxTokenStreams {
		streams = nil // any stream; the text form does not distinguish an empty list from nil
	}
	m.Streams = streams
	marks[at] = m
	return marks
}

// tokenFormat is the first byte of a token's binary form. In format 1, it is followed by the 16-byte epoch and the
// marks. Each mark has its partition, position and number of hashes as unsigned varints, then the hashes as 4-byte
// little-endian integers.
const tokenFormat = 1

// maxTokenText is the length of the longest text of a token. Common proxies allow 4 kB for all headers of a response.
const maxTokenText = 2048

// String returns the token as unpadded base64url, or "" for the zero Token. The text has at most 2,048 characters. If
// that is too short to name all streams of the token, the text covers further streams.
func (t Token) String() string {
	if t.IsZero() {
		return ""
	}
	text := t.encode()
	for listed := maxTokenStreams / 2; len(text) > maxTokenText; listed /= 2 {
		if text = t.withShortLists(listed).encode(); listed == 0 && len(text) > maxTokenText {
			return t.widened().encode()
		}
	}
	return text
}

// withShortLists returns a token whose marks match any stream where those of t list more than n.
func (t Token) withShortLists(n int) Token {
	t.marks = slices.Clone(t.marks)
	for i, m := range t.marks {
		if len(m.Streams) > n {
			t.marks[i].Streams = nil
		}
	}
	return t
}

// widened returns a token with one [wide] mark, which covers t once it is parsed.
func (t Token) widened() Token {
	end := slices.MaxFunc(t.marks, func(a, b Mark) int { return a.Position.Compare(b.Position) }).Position
	partitions := min(t.marks[len(t.marks)-1].Partition+1, wide.MaxPartitions)
	return MakeToken(t.epoch, Mark{Position: end, Streams: wide.Hashes(partitions)})
}

func (t Token) encode() string {
	b := append(make([]byte, 0, 64), tokenFormat)
	b = append(b, t.epoch[:]...)
	for _, m := range t.marks {
		b = binary.AppendUvarint(b, uint64(m.Partition))
		b = binary.AppendUvarint(b, uint64(m.Position.ordinal))
		b = binary.AppendUvarint(b, uint64(len(m.Streams)))
		for _, h := range m.Streams {
			b = binary.LittleEndian.AppendUint32(b, h)
		}
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// MarshalText returns the result of [Token.String].
func (t Token) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText parses the text form; see [ParseToken].
func (t *Token) UnmarshalText(text []byte) error {
	parsed, err := ParseToken(string(text))
	if err != nil {
		return err
	}
	*t = parsed
	return nil
}

// ParseToken parses the result of [Token.String]. It returns the zero Token for "", and an [*InvalidError] for
// malformed text.
func ParseToken(text string) (Token, error) {
	if text == "" {
		return Token{}, nil
	}
	invalid := func(reason string) (Token, error) {
		return Token{}, &InvalidError{
			Field: "token", Value: text, Reason: reason, Remedy: "pass on the token of a command unchanged",
		}
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < 1+len(uuid.UUID{}) {
		return invalid("is not a token")
	}
	if b[0] != tokenFormat {
		return invalid("has a format that this release does not know")
	}
	t := Token{}
	b = b[1+copy(t.epoch[:], b[1:]):]
	for len(b) > 0 {
		var fields [3]uint64
		for i := range fields {
			v, n := binary.Uvarint(b)
			if n <= 0 || v > 1<<62 {
				return invalid("is damaged")
			}
			fields[i], b = v, b[n:]
		}
		hashes := int(fields[2])
		if fields[0] > 1<<20 || hashes > maxTokenStreams || len(b) < 4*hashes {
			return invalid("is damaged")
		}
		m := Mark{Partition: int(fields[0]), Position: Position{int64(fields[1])}}
		if n := len(t.marks); n > 0 && t.marks[n-1].Partition >= m.Partition {
			return invalid("is damaged") // unsorted marks would also make parsing take quadratic time
		}
		for range hashes {
			m.Streams, b = append(m.Streams, binary.LittleEndian.Uint32(b)), b[4:]
		}
		t.marks = insertMark(t.marks, m)
	}
	if t.IsZero() {
		return invalid("is empty")
	}
	if t.encode() != text {
		return invalid("is damaged")
	}
	first := t.marks[0]
	for partition := range wide.Partitions(first.Streams) {
		t.marks = insertMark(t.marks, Mark{Partition: partition, Position: first.Position})
	}
	return t, nil
}
