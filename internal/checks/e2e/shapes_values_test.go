package e2e_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// method is a payment method: an enum that is stored as text, optionally preceded by an amount. M supplies the valid
// members. Each test has its own M, and changes the members to simulate a release in which no Go type changes.
type method[M enumMembers] string

type enumMembers interface{ list() *[]string }

func (m method[M]) MarshalText() ([]byte, error) { return []byte(m), nil }

func (m *method[M]) UnmarshalText(text []byte) error {
	var known M
	if !slices.Contains(*known.list(), strings.TrimLeft(string(text), "0123456789. ")) {
		return errors.New("unknown method")
	}
	*m = method[M](text)
	return nil
}

var methodLists [5][]string

type (
	removedMembers  struct{}
	nestedMembers   struct{}
	rollbackMembers struct{}
	sagaMembers     struct{}
	largeLogMembers struct{}
)

func (removedMembers) list() *[]string  { return &methodLists[0] }
func (nestedMembers) list() *[]string   { return &methodLists[1] }
func (rollbackMembers) list() *[]string { return &methodLists[2] }
func (sagaMembers) list() *[]string     { return &methodLists[3] }
func (largeLogMembers) list() *[]string { return &methodLists[4] }

func TestShapesCatchARemovedEnumMember(t *testing.T) {
	testscale.Long(t)
	type paid = paidAs[method[removedMembers]]
	f, known, catalog := newDeployFixture(t), removedMembers{}.list(), finePaid[paid]()
	*known = []string{"card", "cheque"}
	f.deploy(catalog, paid{"card"})
	f.copyFirstEvent(1200)
	f.write(catalog, paid{"cheque"})
	f.copyFirstEvent(1200)
	f.deploy(catalog)

	cfg, rows := f.pool.Config(), new(rowCounter)
	cfg.ConnConfig.Tracer = rows
	f.pool = livetest.Connect(t, cfg)
	if f.deploy(catalog); rows.Load() > 1050 {
		t.Errorf("a restart read %d rows, want at most 1000 events and the recorded sample", rows.Load())
	}
	*known = []string{"card"}
	f.wantRefused(catalog, `field "Amount"`, "position 1202", "unmarshal method")
	if strings.Contains(f.recordedShapes()+f.check(catalog).Error(), "cheque") {
		t.Error("a stored value was recorded or printed")
	}
	livetest.Check(t, f.check(catalog, "fine.paid"))
}

func TestStartReadsABoundedPartOfALargeLog(t *testing.T) {
	testscale.Long(t)
	type paid = paidAs[method[largeLogMembers]]
	f, known, catalog := newDeployFixture(t), largeLogMembers{}.list(), finePaid[paid]()
	fines := withAggregate[paid]("fine", "fine.paid")
	*known = []string{"card", "cash", "cheque"}
	livetest.Check(t, f.migrate(fines))
	f.write(catalog, paid{"card"})
	f.copyFirstEvent(110_000)
	f.write(catalog, paid{"cash"})
	upgrade := func() { livetest.Exec(t, f.pool, "DELETE FROM daybook.shapes WHERE scope ~ '^(values|builds) '") }
	open := func() (*daybook.App, error) {
		app := f.newApp(daybook.Config{}, fines)
		_, err := app.Open(t.Context())
		return app, err
	}

	upgrade()
	*known = []string{"card", "cheque"}
	_, err := open()
	apptest.WantError(t, err, "position 110002")
	if !livetest.QueryValue[bool](t, f.pool, "SELECT EXISTS (SELECT FROM daybook.shapes WHERE scope = 'values aggregate fine')") {
		t.Error("a start that failed saved no progress")
	}

	f.copyFirstEvent(100_000)
	f.write(catalog, paid{"cheque"})
	upgrade()
	*known = []string{"card", "cash"}
	app, err := open()
	livetest.Check(t, err)
	apptest.WantError(t, errors.New(f.log.String()), "not checked against later events")
	if found, err := app.Findings(t.Context()); err != nil || len(found) != 1 || found[0].ID() != "unreadable-events:fine.paid" {
		t.Errorf("findings %v, error %v", found, err)
	}
	if _, err := open(); err != nil {
		t.Errorf("a build that has already started cannot restart: %v", err)
	}
	apptest.WantError(t, f.migrate(fines), "position 210003")
}

type feeKey struct{ Name method[nestedMembers] }

func (k feeKey) MarshalText() ([]byte, error)     { return k.Name.MarshalText() }
func (k *feeKey) UnmarshalText(text []byte) error { return k.Name.UnmarshalText(text) }

func TestShapesSampleEveryFormOfAValue(t *testing.T) {
	testscale.Long(t)
	type value = method[nestedMembers]
	type paid struct {
		Lines []struct{ Price *value }
		Fees  map[feeKey]int
	}
	price := func(text string) paid { return paid{Lines: []struct{ Price *value }{{new(value(text))}}} }
	f, known := newDeployFixture(t), nestedMembers{}.list()
	for name, codec := range map[string]eventstore.Codec{"packed": eventstore.Msgpack, "json": eventstore.JSON} {
		f.category, *known = name, []string{"EUR", "DEM", "fee"}
		catalog := eventstore.NewCatalog(eventstore.TypeOf[paid](name+".paid", eventstore.EncodedAs(codec)))
		var events []any
		for i := range 900 {
			events = append(events, price(fmt.Sprintf("%d.50 EUR", i)))
		}
		f.write(catalog, append(events, price("7.50 DEM"), paid{Fees: map[feeKey]int{{"fee"}: 1}})...)
		f.deploy(catalog)
		if n := livetest.QueryValue[int](t, f.pool, "SELECT jsonb_array_length(record->'positions') FROM daybook.shapes WHERE scope = $1", "values aggregate "+name); n > 310 {
			t.Errorf("the sample has %d events", n)
		}
		*known = []string{"EUR", "fee"}
		f.wantRefused(catalog, `"Lines.Price"`)
		*known = []string{"EUR", "DEM"}
		f.wantRefused(catalog, `"Fees"`)
	}
}

func TestRollbackPastAnEnumMemberStartsWithAFinding(t *testing.T) {
	testscale.Long(t)
	type paid = paidAs[method[rollbackMembers]]
	f, known := newDeployFixture(t), rollbackMembers{}.list()
	old := withAggregate[paid]("fine", "fine.paid")
	*known = []string{"card"}
	f.wantFindings("", old)

	*known = []string{"card", "wallet"}
	next := eventstore.Join(finePaid[paid](), apptest.Events)
	f.deploy(next, paid{"wallet"})
	f.deploy(next)

	*known = []string{"card"}
	f.wantFindings("unreadable-events:fine.paid", old)
	livetest.Check(t, f.newApp(daybook.Config{}, old).Migrate(t.Context()))
	f.wantRefused(next, "unmarshal method")
}

func TestShapesCatchARemovedEnumMemberOfASagaState(t *testing.T) {
	testscale.Long(t)
	type state = paidAs[method[sagaMembers]]
	f, known := newDeployFixture(t), sagaMembers{}.list()
	*known = []string{"", "cheque"}
	livetest.Check(t, f.migrate(withRefundSaga[state]()))
	livetest.Exec(t, f.pool, `
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by)
VALUES ('refund', '1', 1, 1, 'process', 'running', '{}', 'application/msgpack', $1, gen_random_uuid())`,
		f.encode(finePaid[state](), state{"cheque"}).Events[0].Data)
	*known = []string{""}
	f.wantMigrateRefused("unmarshal method", withRefundSaga[state]())
}

// grade is an enum that reads unknown members as its zero value.
type grade int

func (g grade) MarshalText() ([]byte, error) { return []byte([]string{"unknown", "minor"}[g]), nil }

func (g *grade) UnmarshalText(text []byte) error {
	*g = grade(max(slices.Index([]string{"unknown", "minor"}, string(text)), 0))
	return nil
}

func TestEnumMemberThatDecodesToZeroIsAFinding(t *testing.T) {
	testscale.Long(t)
	f, graded := newDeployFixture(t), withAggregate[paidAs[grade]]("fine", "fine.paid")
	f.write(finePaid[paidAs[grade]](), paidAs[grade]{0}, paidAs[grade]{1})
	f.wantFindings("", graded)
	f.write(finePaid[paidAs[string]](), paidAs[string]{"major"})
	f.wantFindings("unreadable-events:fine.paid", graded)
	apptest.WantError(t, errors.New(f.log.String()), "zero value", "position 3")
}

func TestExcludedEmbeddedStructIsRefused(t *testing.T) {
	testscale.Long(t)
	type state struct {
		paidAmount `msgpack:"-"`
		Order      string
	}
	f := newDeployFixture(t)
	apptest.WantError(t, f.migrate(withCommand[state]("fine.pay")), "state.paidAmount")
	apptest.WantError(t, f.migrate(withRefundSaga[state]()), "state.paidAmount")
}
