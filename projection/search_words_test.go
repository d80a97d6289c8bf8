package projection

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// releasedWordsSQL is the expression that tables of the release with schema 62 have. {text} stands for the searched text.
//
//go:embed testdata/words_schema62.sql
var releasedWordsSQL string

func searchedTitles(name string) View[string, searchedBook] {
	v := searchedBooks()
	v.Name = name
	v.Search = []string{"title", "author", "tags"}
	return v
}

// setTitles replaces the rows of a view. A row's key is the start of its title.
func (w *fixture) setTitles(view string, titles ...string) {
	table := "readmodels." + view + "_v1"
	w.exec("DELETE FROM " + table)
	w.exec("INSERT INTO "+table+" (key, title, tags, note, pages) SELECT left(t, 500), t, 'null', '{}', 0 FROM unnest($1::text[]) t", titles)
}

func TestSearchFindsIdentifiersAndUnspacedText(t *testing.T) {
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	// Each text finds all rows of its case, and none of the others.
	for _, c := range []struct{ typed, rows, others string }{
		{"INV-2026-202|inv/2026/202|(INV-2026-202).|ＩＮＶ－２０２６－２０２", "INV-2026-202|Paid: INV–2026–202.|INV 2026 202|INV2026202|发票INV-2026-202号",
			"INV-2026-201|INV-2026-20|INV-2025-202 due 2026|INV-202-2026|INV-2026-005 PO-2026-202"},
		{"2026-202|inv2026202|2026202|INV2026-202|INV-2026-2|inv-۲۰۲۶-۲۰۲", "INV-2026-202|INV-٢٠٢٦-٢٠٢", "INV-2026-102"},
		{"SHIRT-RED-S", "SHIRT-RED-S|shirt_red_s|shirt-red S|SHIRTREDS", "SHIRT-RED-M soft|RED-SHIRT-S"},
		{"SHIRT-S", "SHIRT-S", "SHIRT-M"},
		{"A-1-11", "A-1-11", "A-11-1|A-1-12|B-1-11 A-2"},
		{"SKU-5", "SKU-5|SKU5|SKU 5 skull-cap", "SKU-7, pack of 5"},
		{"ann.lee@example.com|annlee@example.com|ann.lee@exa|lee@example.com", "Ann.Lee@example.com|<ann.lee@example.com>",
			"lee.ann@example.com|anna.leeds@example.com|Ann Lee, bob@example.com"},
		{"555-123-4567|5551234567|(555) 123-4567|555 123 4567", "+1 (555) 123-4567|555.123.4567|5551234567|555 1234567|555 / 123 45 67", "555-123-4568"},
		{"+15551234567|+1 555 123 4567|+1-555-123-4567", "+1 (555) 123-4567|+15551234567", "+1 (555) 123-4568"},
		{"DE89 3704 0044 0532 0130 00|DE89370400440532013000", "DE89 3704 0044 0532 0130 00|DE89370400440532013000", "DE89 3704 0044 0532 0131 00"},
		{"1.2.1", "1.2.1|go-1.2.1-rc", "1.2.3|2.1.2|1.21|12.1|121|1.1.2"},
		{"192.168.1.11", "192.168.1.11:80", "192.168.11.1|192.168.1.1"},
		{"a/b/c/d/e/f/g/h/i/j/k/1|e/f/g/h/i/j/k/1", "a/b/c/d/e/f/g/h/i/j/k/1", "a/b/c/d/e/f/g/h/i/j/k/2/1"},
		{"womens boots|women's boots|WOMEN’S boo|women´s", "Women's boots|Women’s boots|Womenʼs boots|Women´s boots|womens boots", "Men's boots"},
		{"wifi|wi-fi|Wi‑Fi", "Wi-Fi|WiFi|Wi‐Fi-Router", "Hi-Fi"},
		{"att|at&t", "AT&T|ATT", "AB&C"},
		{"1000|1,000", "1,000|1000|1 000", "100"},
		{"ann@exam", "ann@example.com|annabel@example.com", "bob@example.com"},
		{"jean-paul|paul,jean", "Jean Paul jean@example.org|Jean-Paul", "Jean-Luc"},
		{"state-of-the-art", "state of the art|state-of-the-art", "state of the union"},
		{"қаз-12|ҚАЗ12", "ҚАЗ-12", "ҚАЗ-21"},
		{"保温杯|杯|温杯|锈钢保温杯|保温杯 不锈钢", "不锈钢保温杯|新款不锈钢保温杯500ml", "不锈钢保温壶"},
		{"usb|USB充电|充电器 usb|款usb", "新款USB充电器|新款 USB 充电器|新款ＵＳＢ－Ｃ充电器", "新款无线充电器"},
		{"京都|タワー|ﾀﾜｰ|のタワ", "東京都のタワー", "東京、都のダワー"},
		{"ジョンスミス|ジョン・スミス|スミス", "ジョン・スミス|ジョンスミス", "ジョン"},
		{"충전기|선충전|충저", "무선충전기를", "무선전화기"},
		{"น้ำดื่ม|ดื่มสะอาด|500|๕๐๐", "ขวดน้ำดื่มสะอาด๕๐๐", "ขวดน้ำมัน"},
		{"ລາວ|ខ្មែរ|စာ", "ພາສາລາວ ភាសាខ្មែរ မြန်မာစာ", "ພາສາ ភាសា မြန်မာ"},
		{"كريم|کریم|کريم", "كريم|کریم|كریم", "رحيم"},
		{"مدرسة|مدرسه", "مدرسة|مدرسه|مدرسہ", "مدرس"},
		{"123|١٢٣|۱۲۳|१२३", "123|١٢٣|۱۲۳", "۱۲۴"},
		{"مي خواهم|می\u200cخواهم|ميخواهم", "می\u200cخواهم", "خواهم"},
	} {
		want := slices.Sorted(strings.SplitSeq(c.rows, "|"))
		w.setTitles(v.Name, strings.Split(c.rows+"|"+c.others, "|")...)
		for text := range strings.SplitSeq(c.typed, "|") {
			if got := searchKeys(t, w.pool, v, Query{Search: text}); !slices.Equal(got, want) {
				t.Errorf("%q finds %q, want %q", text, got, want)
			}
		}
	}
}

func TestSearchLinksNothingAcrossColumnsOrErasedValues(t *testing.T) {
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	w.setTitles(v.Name, "34 x-[erased]9z-y")
	w.exec(`UPDATE readmodels.books_v1 SET author = '12', tags = '["56", "78", "o''brien", "不锈钢", "保温杯"]'`)
	for text, want := range map[string]int{"obrien": 1, "温杯": 1, "1256": 0, "5678": 0, "钢保": 0, "xy": 0, "xer": 0, "9zy": 0} {
		if got := searchKeys(t, w.pool, v, Query{Search: text}); len(got) != want {
			t.Errorf("%q finds %d rows, want %d", text, len(got), want)
		}
	}
}

func TestAddedWordsLeaveStoredViewsAsTheyWere(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v, stored := searchedTitles("books"), searchedTitles("stored")
	w := newFixture(t, v, stored)
	w.exec("ALTER TABLE readmodels.stored_v1 DROP _search CASCADE, ADD _search tsvector GENERATED ALWAYS AS (" +
		strings.ReplaceAll(releasedWordsSQL, "{text}", "title") + ") STORED")
	w.install(stored)
	const pieces = "a|ab|B|1|12|2026|-|-|-|.|'|’|´|@|,|(|)|/|&|!|_|+|<|=|~|^|\\| | |\n|É|ẞ|Қ|Ꭰ|Ა|ŉ|½|保|温|が|・|한|น้|\u0e48|ی|ي|۱|\u200c|\u0301|🎉|a-1-2-b-"
	text := func(most int) *rapid.Generator[string] {
		list := rapid.SliceOfN(rapid.SampledFrom(strings.Split(pieces, "|")), most/4, most)
		return rapid.Map(list, func(list []string) string { return strings.Join(list, "") })
	}
	rapid.Check(t, func(rt *rapid.T) {
		titles := rapid.SliceOfNDistinct(text(20), 10, 10, rapid.ID).Draw(rt, "titles")
		slices.Sort(titles)
		w.setTitles(v.Name, titles...)
		w.setTitles(stored.Name, titles...)
		const lostSQL = `SELECT key FROM readmodels.stored_v1 s JOIN readmodels.books_v1 b USING (key)
		                  WHERE NOT tsvector_to_array(s._search) <@ tsvector_to_array(b._search)`
		if lost := livetest.QueryColumn[string](t, w.pool, lostSQL); len(lost) > 0 {
			rt.Fatalf("%+q have lost words", lost)
		}
		for _, typed := range append(rapid.SliceOfN(text(4), 10, 10).Draw(rt, "typed"), titles...) {
			if len(mapping.Words(typed)) == 0 {
				continue
			}
			want := slices.DeleteFunc(slices.Clone(titles), func(title string) bool { return !startsWordsOf(title, typed) })
			if got := searchKeys(t, w.pool, stored, Query{Search: typed}); !slices.Equal(got, want) {
				rt.Fatalf("in the stored view, %+q finds %+q, want %+q", typed, got, want)
			}
			if slices.Contains(titles, typed) && !slices.Contains(searchKeys(t, w.pool, v, Query{Search: typed}), typed) {
				rt.Fatalf("%+q does not find itself", typed)
			}
		}
	})
}

// startsWordsOf reports whether each typed word starts a word of title.
func startsWordsOf(title, typed string) bool {
	words := " " + strings.Join(mapping.Words(title), " ")
	return !slices.ContainsFunc(mapping.Words(typed), func(word string) bool { return !strings.Contains(words, " "+word) })
}

func TestAddedWordsAreFoundByTheIndex(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	titles := []string{"新款USB保温杯", "Women's boots", "كريم"}
	for n := range 3000 {
		titles = append(titles, fmt.Sprintf("INV-2026-%04d", n))
	}
	w.setTitles(v.Name, titles...)
	w.exec("ANALYZE readmodels.books_v1")
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	const readSQL = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace"
	for _, text := range []string{"INV-2026-2026", "inv20260202", "保温杯", "杯", "usb", "womens", "کریم"} {
		before := livetest.QueryValue[int](t, tx, readSQL)
		got := searchKeys(t, tx, v, Query{Search: text})
		if read := livetest.QueryValue[int](t, tx, readSQL) - before; len(got) != 1 || read > 250 {
			t.Errorf("%q reads %d rows and finds %d, want at most 250 and 1", text, read, len(got))
		}
	}
}

func TestAddedWordsNeverOverflowARow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	var title strings.Builder
	for n := range 4000 {
		fmt.Fprintf(&title, "%050d-", n)
	}
	w.setTitles(v.Name, "Women's "+title.String()+" INV-2026-202")
	for _, text := range []string{"womens", "INV-2026-202", fmt.Sprintf("%050d", 3999)} {
		if got := searchKeys(t, w.pool, v, Query{Search: text}); len(got) != 1 {
			t.Errorf("%q finds %d rows, want 1", text, len(got))
		}
	}
}

func TestTheLongestSearchesFindTheirRows(t *testing.T) {
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	d, err := v.define()
	livetest.Check(t, err)
	for _, format := range []string{"%x-", "%d ", "a-%x ", "%x⑴", "保温%x"} {
		var text string
		for n := 0; len(text) < 900; n++ {
			text += fmt.Sprintf(format, n)
		}
		w.setTitles(v.Name, text, "0-1")
		if got := searchKeys(t, w.pool, v, Query{Search: text}); len(got) != 1 {
			t.Errorf("the text of %q finds %d rows, want 1", format, len(got))
		}
		count, err := mapping.NewCount(d.table, mapping.Query{Search: text})
		livetest.Check(t, err)
		if terms := strings.Count(count.Args[0].(string), "'") / 2; terms > 500 {
			t.Errorf("the text of %q needs %d terms, want at most 500", format, terms)
		}
	}
}

func TestOneTypedCharacterNeedsOneTerm(t *testing.T) {
	t.Parallel()
	v := searchedTitles("books")
	w := newFixture(t, v)
	d, err := v.define()
	livetest.Check(t, err)
	w.setTitles(v.Name, "款X-ray ۱-۲", "box")
	for text, want := range map[string]int{"x": 1, "R": 1, "1": 1, "xr": 2} {
		count, err := mapping.NewCount(d.table, mapping.Query{Search: text})
		livetest.Check(t, err)
		terms := strings.Count(count.Args[0].(string), "'") / 2
		if got := searchKeys(t, w.pool, v, Query{Search: text}); len(got) != 1 || terms != want {
			t.Errorf("%q finds %d rows with %d terms, want 1 and %d", text, len(got), terms, want)
		}
	}
}
