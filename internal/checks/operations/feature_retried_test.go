package operations

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

type (
	Granted struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	// Grant is decided by the aggregate, and GrantByHand by a handler.
	Grant       Granted
	GrantByHand Granted
)

func (c Grant) Decide(int) ([]Granted, error) { return []Granted{Granted(c)}, nil }

var (
	voucherEvents = eventstore.NewCatalog(eventstore.TypeOf[Granted]("voucher.granted"))
	voucherType   = aggregate.Define("voucher", func(n int, _ Granted) int { return n + 1 }, voucherEvents)
	voucherIDs    = []string{"decided", "appended", "sent", "nested", "queued"}
)

// retriedWrites has the writes of a failed call, which are stored under derived keys. The feature sagas makes and
// retries the call.
var retriedWrites = feature{
	name: "retried writes",
	register: func(s *shop) {
		s.vouchers = daybook.Aggregate(s.App, voucherType)
		daybook.Command(s.App, "voucher.grant", s.vouchers, Grant.Decide)
		daybook.Handle(s.App, "voucher.grant-by-hand", func(ctx context.Context, id string, c GrantByHand) (bus.Reply, error) {
			_, err := s.vouchers.Handle(ctx, id, Grant(c).Decide)
			if err == nil && s.outside.rejects(id) {
				err = bus.Permanent(errors.New("cannot print the voucher"))
			}
			return bus.Reply{}, err
		}, bus.WithoutKey(), bus.CallsOut())
	},
	read: func(t *tenant) {
		for _, id := range voucherIDs {
			granted, err := t.shop().vouchers.Load(t.ctx(), id)
			t.note("vouchers "+id, granted.State, err)
		}
	},
}

// grantVouchers grants one voucher in each way of writing, without keys.
func (s *shop) grantVouchers(ctx context.Context, granted Granted) error {
	event, err := voucherEvents.Encode(granted)
	if err != nil {
		return err
	}
	stream := voucherType.Stream("appended").InTenant(eventstore.MetadataFrom(ctx).Tenant)
	_, decideErr := s.vouchers.Handle(ctx, "decided", Grant(granted).Decide)
	_, appendErr := s.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, event))
	_, sendErr := s.Send(ctx, "sent", Grant(granted))
	_, nestedErr := s.Send(ctx, "nested", GrantByHand(granted))
	_, queueErr := s.Enqueue(ctx, "queued", Grant(granted))
	return errors.Join(decideErr, appendErr, sendErr, nestedErr, queueErr)
}
