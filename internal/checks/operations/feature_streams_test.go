package operations

import (
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// Accounts are the shop's main aggregate. Most other features read their deposits.
type (
	AccountEvent any
	Deposited    struct {
		Owner string `privacy:"subject"`
		Email string `privacy:"personal"`
		Note  string
		Cents int
	}
	CarriedForward Deposited
	Closed         struct{}

	// Account has no privacy tags, because states and view rows need none.
	Account struct {
		Owner, Email, Note string
		Cents              int
	}

	Deposit      Deposited
	Withdraw     Deposited
	CarryForward struct{}
	Close        struct{}
)

var errFunds = errors.New("not enough money")

func (a Account) Evolve(e AccountEvent) Account {
	switch e := e.(type) {
	case Deposited:
		return Account{e.Owner, e.Email, e.Note, a.Cents + e.Cents}
	case CarriedForward:
		return Account(e)
	}
	return a
}

func (c Deposit) Decide(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited(c)}, nil }
func (Close) Decide(Account) ([]AccountEvent, error)     { return []AccountEvent{Closed{}}, nil }

func (CarryForward) Decide(a Account) ([]AccountEvent, error) {
	return []AccountEvent{CarriedForward(a)}, nil
}

// Decide always refuses, with a text that quotes the command.
func (c Withdraw) Decide(Account) ([]AccountEvent, error) {
	return nil, fmt.Errorf("%s of %s: %w", c.Note, c.Email, errFunds)
}

var (
	accountEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Deposited]("account.deposited", eventstore.Tagged("note", func(e Deposited) string { return e.Note })),
		eventstore.TypeOf[CarriedForward]("account.carried"),
		eventstore.TypeOf[Closed]("account.closed"))
	accountType = aggregate.Define("account", Account.Evolve, accountEvents,
		aggregate.ClosedBy[Closed](), aggregate.StartsOverAt[CarriedForward](), aggregate.Refuses("funds", errFunds))
)

// accountIDs are the accounts that are read at each stage. Forget erases ann, and DeleteStream deletes doomed.
var accountIDs = []string{"ann", "bob", "carried", "closed", "deleted", "doomed", "erin"}

// ownerOf returns the person who owns an account.
func ownerOf(id string) string {
	switch id {
	case "ann", "blocked":
		return "ann"
	case "erin":
		return "erin"
	}
	return "bob"
}

func (t *tenant) newDeposit(id, note string) Deposit {
	return Deposit{Owner: ownerOf(id), Email: t.email(ownerOf(id)), Note: t.mark(note), Cents: 1}
}

func (t *tenant) send(id string, command any, opts ...bus.SendOption) (bus.Reply, error) {
	return t.shop().Send(t.ctx(), id, command, opts...)
}

func (t *tenant) mustSend(id string, command any, opts ...bus.SendOption) bus.Reply {
	t.Helper()
	reply, err := t.send(id, command, opts...)
	t.must(err)
	return reply
}

// stream returns the stored ID of one of the tenant's streams.
func (t *tenant) stream(category, id string) eventstore.StreamID {
	return eventstore.NewStreamID(category, id).InTenant(t.storedName())
}

// appendLine appends to a stream without an aggregate, so that only the store can refuse it.
func (t *tenant) appendLine(stream eventstore.StreamID, change func(*eventstore.Write)) error {
	line := eventstore.EventData{Type: "line", ContentType: "application/json", Data: fmt.Appendf(nil, "%q", t.mark("line"))}
	write := eventstore.To(stream, eventstore.AnyVersion, line)
	if change != nil {
		change(&write)
	}
	_, err := t.shop().Store().Append(t.ctx(), write)
	return err
}

// streams has open, closed and carried-forward streams, with snapshots, a cache and a partition key.
var streams = feature{
	name: "streams",
	register: func(s *shop) {
		s.accounts = daybook.Aggregate(s.App, accountType, s.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
		daybook.Command(s.App, "account.deposit", s.accounts, Deposit.Decide)
		daybook.Command(s.App, "account.withdraw", s.accounts, Withdraw.Decide)
		daybook.Command(s.App, "account.carry", s.accounts, CarryForward.Decide)
		daybook.Command(s.App, "account.close", s.accounts, Close.Decide)
	},
	fill: func(t *tenant) {
		for _, id := range accountIDs {
			t.mustSend(id, t.newDeposit(id, id+" first"))
		}
		t.mustSend("carried", CarryForward{})
		t.mustSend("closed", Close{})
		t.must(t.appendLine(t.stream("journal", "closed"), func(w *eventstore.Write) { w.Closes = true }))
		t.must(t.appendLine(t.stream("journal", "grouped"), func(w *eventstore.Write) { w.PartitionKey = "books" }))
		t.firstEvent, _ = t.readFirstEvent()
	},
	read: func(t *tenant) {
		for _, id := range accountIDs {
			loaded, err := t.shop().accounts.Load(t.ctx(), id)
			t.note("load "+id, loaded.State, err)
		}
		e, err := t.readFirstEvent()
		t.note("first event", []any{
			"same ID and time:", e.ID == t.firstEvent.ID && e.RecordedAt.Equal(t.firstEvent.RecordedAt),
			e.Metadata.Actor, e.Metadata.CorrelationID, e.Metadata.Headers,
		}, err)
		old, err := t.shop().accounts.Load(t.ctx(), "carried", aggregate.AsOf(t.outside.now().Add(time.Hour)))
		t.note("replay carried", old.State, err)
		t.noteQuery("period of carried", "SELECT truncated_before::text FROM daybook.streams WHERE stream_id = $1", t.stream("account", "carried").String())
		t.noteQuery("partition key of grouped", `
SELECT DISTINCT (partition_key LIKE '%books')::text FROM daybook.events WHERE stream_id = $1`, t.stream("journal", "grouped").String())
	},
	proceed: func(t *tenant) {
		for _, id := range accountIDs {
			reply, err := t.send(id, t.newDeposit(id, id+" later"))
			t.note("deposit to "+id, reply.Version, err)
		}
		t.note("append to account closed", "done", t.appendLine(t.stream("account", "closed"), nil))
		t.note("append to account deleted", "done", t.appendLine(t.stream("account", "deleted"), nil))
		t.note("append to journal closed", "done", t.appendLine(t.stream("journal", "closed"), nil))
		t.note("append to journal grouped", "done", t.appendLine(t.stream("journal", "grouped"), nil))
	},
}

func (t *tenant) readFirstEvent() (eventstore.RecordedEvent, error) {
	for e, err := range t.shop().Store().ReadStream(t.ctx(), t.stream("account", "bob"), eventstore.Range{}) {
		return e, err
	}
	return eventstore.RecordedEvent{}, eventstore.ErrStreamNotFound
}
