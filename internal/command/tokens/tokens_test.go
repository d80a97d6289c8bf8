package tokens

import (
	"encoding/base64"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

func TestTextFitsAHeaderAndCoversEveryStream(t *testing.T) {
	for _, partitions := range []int{1, 64, 256, 4096} {
		for _, streams := range []int{1, 17, 300, 900, 20_000} {
			var b Builder
			stream := func(n int) eventstore.StreamID { return eventstore.StreamID{Category: "order", ID: fmt.Sprint(n)} }
			for n := range streams {
				b.Add(stream(n), n%partitions, 1<<60+int64(n))
			}
			whole := b.Token(uuid.New())
			text := whole.String()
			token, err := eventstore.ParseToken(text)
			if err != nil || len(text) > 2048 || token.String() != text || streams <= 17 && !reflect.DeepEqual(token, whole) {
				t.Fatalf("%d streams in %d partitions: got %d characters, %v", streams, partitions, len(text), err)
			}
			for n := range streams {
				m := token.Marks()[n%partitions]
				if m.Partition != n%partitions || m.Position.Ordinal() < 1<<60+int64(n) || m.Streams != nil && !slices.Contains(m.Streams, protocol.StreamHash(stream(n))) {
					t.Fatalf("%d streams in %d partitions: the mark %v does not cover stream %d", streams, partitions, m, n)
				}
			}
		}
	}
}

func TestShortTokenCoversEveryStream(t *testing.T) {
	for _, partitions := range []int{1, 16, 64, 256, 4096} {
		var all Builder
		for n := range 300 {
			stream := eventstore.StreamID{Category: "order", ID: fmt.Sprint(n)}
			all.Add(stream, n*37%partitions, 1<<40+int64(n))
			whole := all.Token(uuid.Max)
			text := Shorten(whole).String()
			short, err := eventstore.ParseToken(text)
			if err != nil || len(text) > MaxInResponse || n < 16 && !reflect.DeepEqual(short, whole) {
				t.Fatalf("%d streams in %d partitions: got %d characters, %v", n+1, partitions, len(text), err)
			}
			if merged, _ := short.Merge(whole); !reflect.DeepEqual(merged, short) {
				t.Fatalf("%d streams in %d partitions: %v does not cover %v", n+1, partitions, short.Marks(), whole.Marks())
			}
		}
	}
}

// An earlier release has issued longer texts.
func TestLongTextIsParsedWhole(t *testing.T) {
	raw := append([]byte{1}, make([]byte, 16)...)
	for partition := range byte(64) {
		raw = append(raw, partition, 9, 16)
		for hash := range byte(16) {
			raw = append(raw, hash, 0, 0, 0)
		}
	}
	token, err := eventstore.ParseToken(base64.RawURLEncoding.EncodeToString(raw))
	if err != nil || len(token.Marks()) != 64 || len(token.Marks()[63].Streams) != 16 {
		t.Errorf("got the marks %v, %v, want 64 with 16 streams each", token.Marks(), err)
	}
}
