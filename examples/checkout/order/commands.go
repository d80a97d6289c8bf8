package order

import (
	"fmt"

	"github.com/daybook-go/daybook/aggregate/bus"
)

// Send marks an order as sent. The shop decides it in the same transaction as the parcel's hand-over.
type Send struct{}

// Confirm completes an order that was sent.
type Confirm struct{ Order string }

// Cancel cancels an order that was not sent.
type Cancel struct{ Order, Reason string }

// Invoice issues the order's invoice.
type Invoice struct{ Order string }

// TellCustomer sends the confirmation mail.
type TellCustomer struct{ Order string }

// The command types, with their names on the bus.
var (
	ConfirmType      = bus.TypeOf[Confirm]("order.confirm")
	CancelType       = bus.TypeOf[Cancel]("order.cancel")
	InvoiceType      = bus.TypeOf[Invoice]("order.invoice")
	TellCustomerType = bus.TypeOf[TellCustomer]("order.tell-customer")
)

// Decide marks an open order as sent, unless the customer has asked to cancel it.
func (c Send) Decide(o Order) ([]Event, error) {
	switch o.Status {
	case StatusOpen:
		if o.CancellationRequested {
			return nil, ErrWithdrawn
		}
		return []Event{Sent{}}, nil
	case StatusSent, StatusConfirmed:
		return nil, ErrSent
	}
	return nil, o.inactiveError()
}

// Decide confirms a sent order. Repeating the command succeeds without an event.
func (c Confirm) Decide(o Order) ([]Event, error) {
	switch o.Status {
	case StatusOpen:
		return nil, ErrNotSent
	case StatusSent:
		return []Event{Confirmed{}}, nil
	case StatusConfirmed:
		return nil, nil
	}
	return nil, o.inactiveError()
}

// Decide cancels an open order. Repeating the command succeeds without an event, and keeps the first reason.
func (c Cancel) Decide(o Order) ([]Event, error) {
	switch o.Status {
	case StatusOpen:
		return []Event{Cancelled{Reason: c.Reason}}, nil
	case StatusSent, StatusConfirmed:
		return nil, ErrSent
	case StatusCancelled:
		return nil, nil
	}
	return nil, o.inactiveError()
}

// inactiveError returns the error for a command on an order that is cancelled or was never placed.
func (o Order) inactiveError() error {
	if o.Status == StatusCancelled {
		return fmt.Errorf("%w: %s", ErrCancelled, o.Reason)
	}
	return ErrNotPlaced
}

// Decide issues the invoice, unless the order already has one.
func (c Invoice) Decide(o Order) ([]Event, error) {
	switch {
	case o.Status == "":
		return nil, ErrNotPlaced
	case o.Invoices > 0:
		return nil, nil
	}
	return []Event{Invoiced{Number: "R-" + c.Order}}, nil
}

// Decide records the mail, unless it was already sent.
func (c TellCustomer) Decide(o Order) ([]Event, error) {
	switch {
	case o.Status == "":
		return nil, ErrNotPlaced
	case o.Mails > 0:
		return nil, nil
	}
	return []Event{CustomerTold{Account: o.Basket.Account}}, nil
}
