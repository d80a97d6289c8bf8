package order

import "github.com/daybook-go/daybook/aggregate/bus"

// Approve records a reviewer's approval.
type Approve struct{ Reviewer string }

// Reject records a reviewer's rejection.
type Reject struct{ Reviewer string }

// RequestCancellation records that the customer no longer wants the order. The saga answers with [Cancel] or
// [RefuseCancellation].
type RequestCancellation struct{}

// RefuseCancellation tells the customer that the request came too late.
type RefuseCancellation struct{ Order string }

// RefuseCancellationType is the command type, with its name on the bus.
var RefuseCancellationType = bus.TypeOf[RefuseCancellation]("order.refuse-cancellation")

// Decide records the approval, also a second or a late one. It fails with [ErrReviewed] after a rejection.
func (c Approve) Decide(o Order) ([]Event, error) { return o.review(VerdictApproved, Approved(c)) }

// Decide records the rejection, also a second or a late one. It fails with [ErrReviewed] after an approval.
func (c Reject) Decide(o Order) ([]Event, error) { return o.review(VerdictRejected, Rejected(c)) }

func (o Order) review(verdict Verdict, e Event) ([]Event, error) {
	switch {
	case o.Status == "":
		return nil, ErrNotPlaced
	case !o.Basket.NeedsReview():
		return nil, ErrNoReview
	case o.Verdict != "" && o.Verdict != verdict:
		return nil, ErrReviewed
	}
	return []Event{e}, nil
}

// Decide records the request. Repeating the command succeeds without an event.
func (RequestCancellation) Decide(o Order) ([]Event, error) {
	switch {
	case o.Status == "":
		return nil, ErrNotPlaced
	case o.CancellationRequested:
		return nil, nil
	}
	return []Event{CancellationRequested{}}, nil
}

// Decide records the answer. It records a second one too, so that the audit would find it.
func (RefuseCancellation) Decide(o Order) ([]Event, error) {
	if o.Status == "" {
		return nil, ErrNotPlaced
	}
	return []Event{CancellationRefused{}}, nil
}
