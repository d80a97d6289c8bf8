package docs

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// tableRows returns the body cells of a table in the named page. The table is the one whose first header cell is first.
func tableRows(t *testing.T, name, first string) [][]string {
	t.Helper()
	var all [][]string
	inside := false
	for _, l := range parsePage(name, read(t, name)).prose {
		text := strings.TrimSpace(l.text)
		if !strings.HasPrefix(text, "|") {
			inside = false
			continue
		}
		cells := strings.Split(strings.Trim(text, "|"), "|")
		for i := range cells {
			cells[i] = strings.Trim(strings.TrimSpace(cells[i]), "`")
		}
		switch {
		case cells[0] == first:
			inside = true
		case inside && !strings.HasPrefix(cells[0], "--"):
			all = append(all, cells)
		}
	}
	if len(all) == 0 {
		t.Fatalf("%s has no table %q", name, first)
	}
	return all
}

// The page's test vectors must match the partition function in both Go and SQL.
func TestFormatPartitions(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, row := range tableRows(t, "docs/format.md", "partition key") {
		key := row[0]
		if key == "(empty)" {
			key = ""
		}
		h := fnv.New64a()
		h.Write([]byte(key))
		if got := fmt.Sprintf("%016x", h.Sum64()); got != row[1] {
			t.Errorf("key %q: hash %s, the page says %s", key, got, row[1])
		}
		for i, n := range []int{64, 1000} {
			if got := fmt.Sprint(protocol.PartitionOf(key, n)); got != row[2+i] {
				t.Errorf("key %q of %d: partition %s, the page says %s", key, n, got, row[2+i])
			}
			var got string
			if err := pool.QueryRow(t.Context(), `SELECT daybook.partition_of($1, $2::int)::text`, key, n).Scan(&got); err != nil || got != row[2+i] {
				t.Errorf("key %q of %d in SQL: partition %s, %v, the page says %s", key, n, got, err, row[2+i])
			}
		}
	}
}

// The page's example token must match the code's binary and text encodings.
func TestFormatToken(t *testing.T) {
	t.Parallel()
	token := eventstore.MakeToken(uuid.MustParse("01234567-89ab-cdef-0123-456789abcdef"), eventstore.Mark{
		Partition: 7, Position: eventstore.PositionAt(300), Streams: []uint32{protocol.StreamHash(eventstore.NewStreamID("account", "42"))},
	})
	binary, err := base64.RawURLEncoding.DecodeString(token.String())
	if err != nil {
		t.Fatal(err)
	}
	text := read(t, "docs/format.md")
	var want string
	for _, row := range tableRows(t, "docs/format.md", "bytes") {
		want += row[0]
	}
	if got := hex.EncodeToString(binary); got != strings.ReplaceAll(want, " ", "") {
		t.Errorf("the token is %s, the page says %s", got, want)
	}
	if !strings.Contains(text, "`"+token.String()+"`") {
		t.Errorf("the page lacks the text form %s", token)
	}
}

// The page's table of codec rules must equal the table in the Go documentation.
func TestFormatCodecRules(t *testing.T) {
	t.Parallel()
	var want strings.Builder
	for l := range strings.Lines(read(t, "eventstore/codec.go")) {
		if rule, ok := strings.CutPrefix(l, "//\t"); ok {
			want.WriteString(rule)
		}
	}
	for _, b := range parsePage("", read(t, "docs/format.md")).blocks {
		if b.lang == "text" && strings.HasPrefix(b.text, "feature ") {
			if b.text != want.String() {
				t.Errorf("docs/format.md:%d differs from the comment in eventstore/codec.go, which is:\n%s", b.line, want.String())
			}
			return
		}
	}
	t.Error("docs/format.md has no table of the codecs' rules")
}
