package operations

import "github.com/daybook-go/daybook/projection"

// search looks for a person's address, for the notes of two accounts, and for the text that replaces an erased value.
var search = feature{
	name: "search",
	read: func(t *tenant) {
		for _, text := range []string{"ANN@exam", "doom", "car", "eras"} {
			q := projection.Query{Search: text}
			t.noteSearch("view for "+text, t.shop().balances(), q)
			t.noteSearch("inline view for "+text, t.shop().inlineBalances(), q)
		}
	},
}

func (t *tenant) noteSearch(name string, view projection.View[string, Account], q projection.Query) {
	page, err := view.Find(t.ctx(), t.shop().pool, q)
	var ids []string
	for _, row := range page.Rows {
		ids = append(ids, row.Key)
	}
	t.note(name, ids, err)
	if err != nil {
		return
	}
	if count, err := view.Count(t.ctx(), t.shop().pool, q); err != nil || count != int64(len(ids)) {
		t.Errorf("%s of %s: the %s has the rows %v and the count %d, %v", t.section, t.name, name, ids, count, err)
	}
}
