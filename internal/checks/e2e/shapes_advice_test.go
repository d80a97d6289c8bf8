package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestRollbackDoesNotAdviseDiscardingNewerData(t *testing.T) {
	f := newDeployFixture(t)
	waived := eventstore.NewCatalog(eventstore.TypeOf[paidSum]("fine.waived"))
	f.deploy(finePaid[paidAmount](), paidAmount{1})
	f.deploy(eventstore.Join(finePaid[paidNoted](), waived), paidNoted{1, "late"}, paidSum{2})
	f.deploy(finePaid[paidAmount]())
	log := f.log.String()
	apptest.WantError(t, errors.New(log), "Note", "fine.waived", "rebuild")
	if strings.Contains(log, "DropField") || strings.Contains(log, "Retired") {
		t.Errorf("the warning advises data loss:\n%s", log)
	}
	type hotfix struct{ Amount, Fee int64 } // a new release that is based on the old one
	f.wantRefused(finePaid[hotfix](), "restore the field", "restore its TypeOf")
}

func TestRenamedEventDoesNotAskForARebuild(t *testing.T) {
	f := newDeployFixture(t)
	migrate := func(name string, opts ...eventstore.TypeOption) error {
		catalog := eventstore.NewCatalog(eventstore.TypeOf[paidSum](name, opts...))
		return apptest.New(t, f.pool, func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("fine", func(_, e paidSum) paidSum { return e }, catalog))
			app.Project(fineTotal(catalog, func(p paidSum) int64 { return p.Sum }))
		}).Migrate(t.Context())
	}
	livetest.Check(t, migrate("fine.paid"))
	f.write(finePaid[paidSum](), paidSum{1})
	if got := fmt.Sprint(migrate("fine.settled")); !strings.Contains(got, "RenamedFrom") || strings.Contains(got, "raise Version") {
		t.Errorf("want RenamedFrom as the only remedy, got %s", got)
	}
	livetest.Check(t, migrate("fine.settled", eventstore.RenamedFrom("fine.paid")))
}

func TestSecondRenameAsksForTheNextVersion(t *testing.T) {
	type paid struct {
		Total int64
		Items []paidSum
	}
	for _, c := range []struct{ path, old, now string }{
		{"Amount", "Sum", "Total"},
		{"Lines.Amount", "Lines", "Items"},
	} {
		t.Run(c.path, func(t *testing.T) {
			deployed := eventstore.RenameField(1, c.path, "Sum")
			finePaid[paid](deployed, eventstore.RenameField(2, c.old, c.now))
			defer func() { apptest.WantError(t, fmt.Errorf("%v", recover()), fmt.Sprintf("RenameField(2, %q, ", c.old)) }()
			finePaid[paid](deployed)
		})
	}
}

func TestIntegerBecomesFloatOnlyIfStoredValuesAreExact(t *testing.T) {
	f := newDeployFixture(t)
	f.deploy(finePaid[paidAmount](), paidAmount{1<<53 + 1})
	f.deploy(finePaid[paidNoted]()) // later checks begin after the large value
	f.wantRefused(finePaid[paidAs[float64]](), "Amount", "Upcast(1, ")

	f.category = "small"
	f.deploy(finePaid[paidAmount](), paidAmount{1 << 53})
	f.deploy(finePaid[paidNoted]())
	f.deploy(finePaid[paidAs[float64]]())
}
