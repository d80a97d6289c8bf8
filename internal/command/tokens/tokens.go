// Package tokens builds and moves consistency tokens, and reads them from HTTP headers.
package tokens

import (
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/command/tokens/wide"
)

// maxStreams is the number of streams that a mark can list.
const maxStreams = 16

// Builder collects marks. Its size depends on the number of partitions, and not on that of the events. The zero value is
// empty.
type Builder struct{ marks map[int]eventstore.Mark }

// Add covers a stream up to a position. It ignores position 0.
func (b *Builder) Add(stream eventstore.StreamID, partition int, position int64) {
	if position <= 0 {
		return
	}
	if b.marks == nil {
		b.marks = map[int]eventstore.Mark{}
	}
	m := b.marks[partition]
	m.Partition, m.Position = partition, eventstore.PositionAt(max(position, m.Position.Ordinal()))
	if len(m.Streams) <= maxStreams { // one more makes it a mark of any stream
		if hash := protocol.StreamHash(stream); !slices.Contains(m.Streams, hash) {
			m.Streams = append(m.Streams, hash)
		}
	}
	b.marks[partition] = m
}

// Token returns a token with the collected marks and those in more.
func (b *Builder) Token(epoch uuid.UUID, more ...eventstore.Mark) eventstore.Token {
	return eventstore.MakeToken(epoch, slices.AppendSeq(slices.Clip(more), maps.Values(b.marks))...)
}

// Of returns a token that covers one stream up to a position. It is zero if the epoch or the position is.
func Of(epoch uuid.UUID, stream eventstore.StreamID, partition int, position int64) eventstore.Token {
	if epoch == uuid.Nil || position <= 0 {
		return eventstore.Token{}
	}
	return eventstore.MakeToken(epoch, eventstore.Mark{
		Partition: partition, Position: eventstore.PositionAt(position), Streams: []uint32{protocol.StreamHash(stream)},
	})
}

// Everywhere returns a token that covers streams in all partitions up to a position. Nil means any stream.
func Everywhere(epoch uuid.UUID, partitions int, position int64, streams []uint32) eventstore.Token {
	if position <= 0 {
		return eventstore.Token{}
	}
	marks := make([]eventstore.Mark, partitions)
	for partition := range marks {
		marks[partition] = eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(position), Streams: streams}
	}
	return eventstore.MakeToken(epoch, marks...)
}

// Streams returns the streams that the tokens name, or nil if one mark cannot list them.
func Streams(all ...eventstore.Token) (streams []uint32) {
	for _, t := range all {
		for _, m := range t.Marks() {
			if streams = append(streams, m.Streams...); m.Streams == nil || len(streams) > maxStreams {
				return nil
			}
		}
	}
	return streams
}

// End returns the highest position of a token, or 0.
func End(t eventstore.Token) (end int64) {
	for _, m := range t.Marks() {
		end = max(end, m.Position.Ordinal())
	}
	return end
}

// Unlimited is an upper limit for [Clamp] that changes no position.
const Unlimited = math.MaxInt64

// Clamp moves each position of t into the range from low to high. The result is zero if high is.
func Clamp(t eventstore.Token, low, high int64) eventstore.Token {
	if high == 0 {
		return eventstore.Token{}
	}
	marks := slices.Clone(t.Marks())
	for i, m := range marks {
		marks[i].Position = eventstore.PositionAt(min(max(m.Position.Ordinal(), low), high))
	}
	return eventstore.MakeToken(t.Epoch(), marks...)
}

// MaxInResponse is the length of the longest token in an HTTP response. A client sends one token for each of its parallel
// writes, and common proxies allow 8 kB for a header.
const MaxInResponse = 768

// Shorten returns a token that covers t, and whose text has at most [MaxInResponse] characters. Use only that text.
func Shorten(t eventstore.Token) eventstore.Token {
	marks := slices.Clone(t.Marks())
	for _, listed := range []int{8, 4, 2, 1, 0} {
		if len(t.String()) <= MaxInResponse {
			return t
		}
		for i, m := range marks {
			if len(m.Streams) > listed {
				marks[i].Streams = nil
			}
		}
		t = eventstore.MakeToken(t.Epoch(), marks...)
	}
	if len(t.String()) <= MaxInResponse {
		return t
	}
	partitions := min(marks[len(marks)-1].Partition+1, wide.MaxPartitions)
	return eventstore.MakeToken(t.Epoch(), eventstore.Mark{Position: eventstore.PositionAt(End(t)), Streams: wide.Hashes(partitions)})
}
