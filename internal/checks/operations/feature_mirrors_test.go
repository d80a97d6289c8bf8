package operations

import (
	"reflect"

	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/projection"
)

// targets are the other systems that follow the shop's views.
type targets struct {
	accounts, inlineAccounts mirrortest.Target[string, Account]
	members                  mirrortest.Target[string, string] // its keys are personal
}

// mirrors notes no facts of its own. Each target must equal its view, which other features read.
var mirrors = feature{
	name: "mirrors",
	register: func(s *shop) {
		to := &s.outside.targets
		s.Mirror(
			projection.NewMirror("accounts", s.balances(), to.accounts.Apply),
			projection.NewMirror("inline_accounts", s.inlineBalances(), to.inlineAccounts.Apply),
			projection.NewMirror("members", membersByEmail, to.members.Apply))
	},
	read: func(t *tenant) {
		to := &t.outside.targets
		wantMirrored(t, t.shop().balances(), &to.accounts)
		wantMirrored(t, t.shop().inlineBalances(), &to.inlineAccounts)
		wantMirrored(t, membersByEmail, &to.members)
	},
}

func wantMirrored[S any](t *tenant, view projection.View[string, S], target *mirrortest.Target[string, S]) {
	t.Helper()
	want := map[string]S{}
	if !t.deleted {
		for row, err := range view.All(t.ctx(), t.shop().pool) {
			t.must(err)
			want[row.Key] = row.State
		}
	}
	if got := target.Rows(t.storedName()); !reflect.DeepEqual(got, want) || len(target.Faults()) > 0 {
		t.Errorf("%s of %s: the target of %s has %v, want %v; faults: %q", t.section, t.name, view.Name, got, want, target.Faults())
	}
}
