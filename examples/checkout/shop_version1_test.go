package main_test

//lint:file-ignore SA1019 This file tests the payment commands of version 1 of the checkout saga.

import (
	"errors"
	"net/http"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/payment"
)

var take = payment.Take{Order: "7", Account: "ann", Card: "visa", Cents: 500}

// A repeated command sends the same idempotency key and stores one event.
func TestTakeUsesCommandIDAsKey(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]string{
		http.StatusAccepted: "payment.requested", http.StatusPaymentRequired: "payment.declined", http.StatusServiceUnavailable: "payment.postponed",
	} {
		w := newFixture(t)
		w.status = status
		id := uuid.New()
		for range 2 {
			if _, err := w.bus.Send(t.Context(), take, bus.WithID(id)); err != nil {
				t.Fatal(err)
			}
		}
		if got := w.paymentEvents(t); !slices.Equal(got, []string{want}) {
			t.Errorf("status %d: got events %q, want %q", status, got, want)
		}
		for _, key := range w.keys {
			if key != "/charges "+id.String() {
				t.Errorf("got request %q, want a charge with key %s", key, id)
			}
		}
	}
}

// A provider error is not stored as the command's result, so the command can be retried.
func TestNoAnswerIsTransient(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.status = http.StatusInternalServerError
	id := uuid.New()
	if _, err := w.bus.Send(t.Context(), take, bus.WithID(id)); !aggregate.IsTransient(err) {
		t.Fatalf("got %v, want a transient error", err)
	}
	w.status = http.StatusAccepted
	if _, err := w.bus.Send(t.Context(), take, bus.WithID(id)); err != nil || len(w.paymentEvents(t)) != 1 {
		t.Errorf("retry: got %v and events %q, want one event", err, w.paymentEvents(t))
	}
}

func TestTakeAfterRefundIsRefused(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.status = http.StatusConflict
	reply, err := w.bus.Send(t.Context(), take)
	if !errors.Is(err, payment.ErrVoid) || !reply.Refused || len(w.paymentEvents(t)) != 0 {
		t.Errorf("got %+v, %v and events %q; want ErrVoid as a refusal and no events", reply, err, w.paymentEvents(t))
	}
}

// All compensations of one command send the same idempotency key.
func TestRefundKeyNamesUndoneCommand(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.status, w.body = http.StatusOK, `{"cents":500}`
	undone := uuid.New()
	for range 2 {
		if _, err := w.bus.Send(t.Context(), payment.Refund{Order: "7"}, bus.Undoes(undone)); err != nil {
			t.Fatal(err)
		}
	}
	if want := "/refunds undo:" + undone.String(); !slices.Equal(w.keys, []string{want, want}) {
		t.Errorf("got requests %q, want %q twice", w.keys, want)
	}
	if got := w.paymentEvents(t); !slices.Equal(got, []string{"payment.refunded"}) {
		t.Errorf("got events %q, want one refund", got)
	}
	w.body = `{"cents":0}`
	if _, err := w.bus.Send(t.Context(), payment.Refund{Order: "8"}, bus.Undoes(uuid.New())); err != nil {
		t.Errorf("nothing to refund: %v", err)
	}
}
