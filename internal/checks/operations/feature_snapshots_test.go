package operations

// snapshots has current snapshots of the accounts that operations erase.
var snapshots = feature{
	name: "snapshots",
	fill: func(t *tenant) {
		s := t.shop()
		for _, id := range []string{"ann", "bob", "doomed"} {
			t.must(s.accounts.Snapshots().Rebuild(t.ctx(), id))
		}
	},
}
