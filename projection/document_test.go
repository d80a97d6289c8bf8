package projection

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// foldNumbers replays added{0} to added{n-1} into one row.
func foldNumbers[S any](t testing.TB, n int, fold func(S, int) S) (S, error) {
	v := View[string, S]{
		Name: "numbers", Version: 1, Events: testEvents,
		Folds: []Fold[string, S]{On(ByStream, func(s S, e Event[added]) S { return fold(s, int(e.Payload.N)) })},
	}
	rows, err := v.Replay(func(yield func(eventstore.RecordedEvent, error) bool) {
		for i := range n {
			if !yield(eventstore.RecordedEvent{EventData: encode(t, added{int64(i)})[0], Stream: stream("a")}, nil) {
				return
			}
		}
	})
	return rows["a"], err
}

// metered counts how often it is encoded.
type metered string

var meteredEncodings atomic.Int64

func (m metered) MarshalText() ([]byte, error)  { meteredEncodings.Add(1); return []byte(m), nil }
func (m *metered) UnmarshalText(b []byte) error { *m = metered(b); return nil }

func TestFoldsEncodeOnlyChangedElements(t *testing.T) {
	t.Parallel()
	type lists struct {
		Appended, Newest, Window []metered
		Groups                   map[int]struct{ Items []metered }
	}
	const events = replayChunk + 50
	before := meteredEncodings.Load()
	s, err := foldNumbers(t, events, func(s lists, n int) lists {
		m := metered(fmt.Sprint(n))
		s.Appended = append(s.Appended, m)
		s.Newest = append([]metered{m}, s.Newest[:min(len(s.Newest), 20)]...)
		s.Window = append(s.Window[max(len(s.Window)-20, 0):], m)
		if s.Groups == nil {
			s.Groups = map[int]struct{ Items []metered }{}
		}
		s.Groups[n%3] = struct{ Items []metered }{append(s.Groups[n%3].Items, m)}
		return s
	})
	if n := meteredEncodings.Load() - before; err != nil || len(s.Appended) != events || n != 4*events {
		t.Errorf("%d elements, %d encodings, want %d and %d: %v", len(s.Appended), n, events, 4*events, err)
	}
}

// lowered is stored in lower case, so storing it changes its value.
type lowered string

func (l lowered) MarshalText() ([]byte, error)  { return []byte(strings.ToLower(string(l))), nil }
func (l *lowered) UnmarshalText(b []byte) error { *l = lowered(b); return nil }

type docItem struct {
	Name  lowered
	At    time.Time
	Alias *lowered
	Sum   *big.Int
	Tags  []lowered       `json:",omitempty"`
	Notes map[int]lowered `json:",omitempty"`
	Next  *docItem
}

// editItems makes one random change, often in place or by sharing memory.
func editItems(s []docItem, r *rand.Rand) []docItem {
	name := lowered(fmt.Sprint("N", r.IntN(100)))
	if len(s) < 2 || r.IntN(8) == 0 {
		return slices.Insert(s, r.IntN(len(s)+1), docItem{
			Name: name, At: time.Unix(1, 2).In(time.FixedZone("x", 60)), Alias: &name, Sum: big.NewInt(1), Tags: []lowered{}, Notes: map[int]lowered{0: name},
		})
	}
	i := r.IntN(len(s))
	a, b := &s[i], &s[r.IntN(len(s))]
	switch r.IntN(11) {
	case 0:
		return slices.Delete(s, i, i+1)
	case 1:
		*a = *b
	case 2:
		*a, *b = *b, *a
	case 3:
		*a.Alias = name
	case 4:
		a.Sum.Add(a.Sum, b.Sum)
	case 5:
		a.Tags = append(a.Tags, name)
	case 6:
		a.Tags = b.Tags[:len(b.Tags)/2]
	case 7:
		delete(a.Notes, r.IntN(2))
	case 8:
		if a.Notes != nil {
			a.Notes[r.IntN(2)] = name
		}
	case 9:
		a.Next = new(*b)
	default:
		a.Alias = &b.Name
	}
	return s
}

func TestFoldsSeeNormalizedState(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for seed := range uint64(25) {
		var want []docItem // stored and read after every event
		_, err := foldNumbers(t, 80, func(s []docItem, n int) []docItem {
			if !reflect.DeepEqual(want, s) {
				t.Fatalf("seed %d, event %d: %s", seed, n, cmp.Diff(want, s, cmp.AllowUnexported(big.Int{})))
			}
			data, err := json.Marshal(editItems(want, rand.New(rand.NewPCG(seed, uint64(n)))))
			if want = nil; err != nil || json.Unmarshal(data, &want) != nil {
				t.Fatalf("%s: %v", data, err)
			}
			return editItems(s, rand.New(rand.NewPCG(seed, uint64(n))))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnstorableValueFailsEvenIfTheBatchReplacesIt(t *testing.T) {
	t.Parallel()
	for want, first := range map[string]map[string]string{"zero byte": {"\x00": "a"}, "UTF-8": {"\xff": "a"}} {
		_, err := foldNumbers(t, 2, func(_ map[string]string, n int) map[string]string { return []map[string]string{first, nil}[n] })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTextThatPostgreSQLCannotStoreIsRepaired(t *testing.T) {
	t.Parallel()
	type row struct {
		Text  string
		Null  sql.NullString
		List  []string
		Notes map[string]struct{ Text string }
		Raw   json.RawMessage `db:",jsonb"`
	}
	of := func(text, raw string) row {
		return row{text, sql.NullString{String: text, Valid: true}, []string{text}, map[string]struct{ Text string }{"a": {text}}, json.RawMessage(raw)}
	}
	bad := of("a\x00b\xff", `["\u0000","\\u0000"]`)
	got, err := foldNumbers(t, 1, func(row, int) row { return bad })
	got.Raw = bytes.TrimSpace(got.Raw)
	if diff := cmp.Diff(of("a\ufffdb\ufffd", "[\"\ufffd\",\"\\\\u0000\"]"), got); err != nil || diff != "" {
		t.Errorf("error %v, difference %s", err, diff)
	}
	if bad.List[0] != bad.Text || bad.Notes["a"].Text != bad.Text {
		t.Errorf("the repair has changed the fold's own value to %+v", bad)
	}
}

func TestCyclicDocumentIsRefused(t *testing.T) {
	t.Parallel()
	type tree map[int]tree
	_, err := foldNumbers(t, 1, func(tree, int) tree { s := tree{}; s[0] = s; return s })
	if err == nil || !strings.Contains(err.Error(), "cyclic") {
		t.Errorf("got %v, want an error about a cyclic value", err)
	}
}

func BenchmarkGrowingList(b *testing.B) {
	for b.Loop() {
		if _, err := foldNumbers(b, 3000, func(s []line, n int) []line {
			return append(s, line{fmt.Sprint("line ", n), mustDecimal("1.50"), time.Unix(int64(n), 0).UTC()})
		}); err != nil {
			b.Fatal(err)
		}
	}
}
