package docs

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type HolidayPlanned struct{}

// Agency has the functions that the steps of a holiday call.
type Agency struct {
	HoldSeat, ReleaseSeat, BuyTicket, RefundTicket func(context.Context, Holiday, saga.Invocation) (struct{}, error)
	BookRoom, CancelRoom, BookTrain, CancelTrain   func(context.Context, Holiday, saga.Invocation) (struct{}, error)
	RentCar, CancelCar, PayDeposit, RefundDeposit  func(context.Context, Holiday, saga.Invocation) (struct{}, error)
}

func idleAgency() Agency {
	f := func(context.Context, Holiday, saga.Invocation) (struct{}, error) { return struct{}{}, nil }
	return Agency{f, f, f, f, f, f, f, f, f, f, f, f}
}

// region together

func bookBoth(a Agency) saga.Step[Holiday] {
	flight := []saga.Step[Holiday]{
		{Name: "seat", Do: saga.Call(a.HoldSeat, nil), Undo: saga.Call(a.ReleaseSeat, nil)},
		{Name: "ticket", Do: saga.Call(a.BuyTicket, nil), Undo: saga.Call(a.RefundTicket, nil)},
	}
	hotel := []saga.Step[Holiday]{
		{Name: "room", Do: saga.Call(a.BookRoom, nil), Undo: saga.Call(a.CancelRoom, nil)},
		{Name: "deposit", Do: saga.Call(a.PayDeposit, nil), Undo: saga.Call(a.RefundDeposit, nil)},
	}
	return saga.Step[Holiday]{Name: "book", Together: []saga.Step[Holiday]{
		{Name: "flight", Steps: flight},
		{Name: "hotel", Steps: hotel},
	}}
}

// endregion

// region fallback

type Holiday struct{ NoTrain bool }

func (h Holiday) lacksTrain() bool { return h.NoTrain }

func (h Holiday) noTrain(code string) Holiday {
	h.NoTrain = true
	return h
}

func holidaySteps(a Agency) []saga.Step[Holiday] {
	rail := []saga.Step[Holiday]{{Name: "train", Do: saga.Call(a.BookTrain, nil), Undo: saga.Call(a.CancelTrain, nil)}}
	road := []saga.Step[Holiday]{{Name: "car", Do: saga.Call(a.RentCar, nil), Undo: saga.Call(a.CancelCar, nil)}}
	return []saga.Step[Holiday]{
		bookBoth(a),
		{Name: "rail", Steps: rail, Optional: true, OnRefusal: Holiday.noTrain},
		{Name: "road", Steps: road, If: Holiday.lacksTrain},
	}
}

// endregion

// plannedHoliday returns a scenario in which the flight and the hotel have begun.
func plannedHoliday(t *testing.T) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, saga.Define(saga.Process[Holiday]{
		Name: "holiday", Version: 1, Steps: holidaySteps(idleAgency()),
		Events: eventstore.NewCatalog(eventstore.TypeOf[HolidayPlanned]("holiday.planned")),
		Start:  saga.StartOn(func(saga.Event[HolidayPlanned]) Holiday { return Holiday{} }),
	})).When(HolidayPlanned{}).ThenSends(sagatest.Call("seat"), sagatest.Call("room"))
}

var errFull = bus.Refuse("full", errors.New("it is full"))

func TestARefusedHotelUndoesTheFlight(t *testing.T) {
	t.Parallel()
	plannedHoliday(t).
		WhenCallReturns("seat", nil, nil).ThenSends(sagatest.Call("ticket")).
		WhenCallReturns("ticket", nil, nil).ThenNothing().
		WhenCallReturns("room", nil, errFull).ThenCompensates("ticket", "seat").
		ThenCompensated()
}

func TestTheCarReplacesOnlyARefusedTrain(t *testing.T) {
	t.Parallel()
	booked := func() *sagatest.Scenario {
		return plannedHoliday(t).
			WhenCallReturns("room", nil, nil).ThenSends(sagatest.Call("deposit")).
			WhenCallReturns("seat", nil, nil).ThenSends(sagatest.Call("ticket")).
			WhenCallReturns("ticket", nil, nil).ThenNothing().
			WhenCallReturns("deposit", nil, nil).ThenSends(sagatest.Call("train"))
	}
	booked().WhenCallReturns("train", nil, nil).ThenNothing().ThenCompleted()
	booked().WhenCallReturns("train", nil, errFull).ThenSends(sagatest.Call("car")).
		WhenCallReturns("car", nil, nil).ThenLeftOut("rail").ThenCompleted()
}
