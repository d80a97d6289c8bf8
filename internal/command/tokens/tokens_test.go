package tokens

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

func TestFitCoversEveryStream(t *testing.T) {
	for _, partitions := range []int{1, 64, 256, 4096} {
		for _, streams := range []int{1, 17, 300, 900, 20_000} {
			var b Builder
			stream := func(n int) eventstore.StreamID { return eventstore.StreamID{Category: "order", ID: fmt.Sprint(n)} }
			for n := range streams {
				b.Add(stream(n), n%partitions, 1<<60+int64(n))
			}
			whole := b.Token(uuid.New())
			text := Fit(whole, whole).String()
			token, err := eventstore.ParseToken(text)
			if err != nil || len(text) > MaxText || len(whole.String()) <= MaxText && text != whole.String() {
				t.Fatalf("%d streams in %d partitions: got %d of %d characters, %v", streams, partitions, len(text), len(whole.String()), err)
			}
			for n := range streams {
				m := token.Marks()[n%partitions]
				if m.Partition != n%partitions || m.Position.Ordinal() < 1<<60+int64(n) || m.Streams != nil && !slices.Contains(m.Streams, eventstore.StreamHash(stream(n))) {
					t.Fatalf("%d streams in %d partitions: the mark %v does not cover stream %d", streams, partitions, m, n)
				}
			}
		}
	}
}

func TestWideTokenKeepsTheLatestWriteForEarlierReleases(t *testing.T) {
	epoch := uuid.New()
	marks := Fit(Everywhere(epoch, 4096, 9, nil), Of(epoch, eventstore.StreamID{Category: "order", ID: "1"}, 77, 9)).Marks()
	if got, want := fmt.Sprint(marks), "[{0 9 [4096 3665494208 3665494209]} {77 9 []}]"; got != want {
		t.Errorf("got the marks %s, want %s", got, want)
	}
}
