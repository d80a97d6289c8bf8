package main

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// region unique
type Registered struct {
	Student string `privacy:"subject"`
	Email   string `privacy:"personal"`
}

var Email = eventstore.UniqueKey{Name: "email", Normalize: strings.ToLower}

var StudentEvents = eventstore.NewCatalog(eventstore.TypeOf[Registered]("student.registered",
	eventstore.Claims(Email, func(e Registered) string { return e.Email })))

// endregion

type Offered struct {
	Course string
	Seats  int
}

type Subscribed struct{ Course, Student string }

// region boundaries
var CourseEvents = eventstore.NewCatalog(
	eventstore.TypeOf[Offered]("course.offered",
		eventstore.Tagged("course", func(e Offered) string { return e.Course })),
	eventstore.TypeOf[Subscribed]("course.subscribed",
		eventstore.Tagged("course", func(e Subscribed) string { return e.Course }),
		eventstore.Tagged("student", func(e Subscribed) string { return e.Student })))

var FreeSeats = aggregate.NewBoundary("course", func(free int, event any) int {
	if e, ok := event.(Offered); ok {
		return free + e.Seats
	}
	return free - 1
}, CourseEvents)

var CoursesTaken = aggregate.NewBoundary("student", func(n int, _ Subscribed) int { return n + 1 }, CourseEvents)

// endregion

var (
	StudentType      = aggregate.Define("student", exists, StudentEvents)
	CourseType       = aggregate.Define("course", exists, CourseEvents)
	SubscriptionType = aggregate.Define("subscription", exists, CourseEvents)

	ErrFull    = errors.New("the course has no free seat")
	ErrTooMany = errors.New("a student may take at most ten courses")
)

func exists(bool, any) bool { return true }

// School decides the commands. Every subscription has its own stream, so no aggregate could enforce the limits.
type School struct {
	Students, Courses, Subscriptions *aggregate.Repository[bool, any]
}

type (
	Register  Registered
	Offer     Offered
	Subscribe Subscribed
)

func (s School) Register(_ context.Context, w *aggregate.Work, c Register) (struct{}, error) {
	return struct{}{}, s.Students.In(w, c.Student).Create(with(Registered(c)))
}

func (s School) Offer(_ context.Context, w *aggregate.Work, c Offer) (struct{}, error) {
	return struct{}{}, s.Courses.In(w, c.Course).Create(with(Offered(c)))
}

// region subscribe
func (s School) Subscribe(_ context.Context, w *aggregate.Work, c Subscribe) (seatsLeft int, _ error) {
	free, courseErr := FreeSeats.Read(w, c.Course)
	taken, studentErr := CoursesTaken.Read(w, c.Student)
	switch err := cmp.Or(courseErr, studentErr); {
	case err != nil:
		return 0, err
	case free <= 0:
		return 0, ErrFull
	case taken >= 10:
		return 0, ErrTooMany
	}
	return free - 1, s.Subscriptions.In(w, c.Course+"/"+c.Student).Create(with(Subscribed(c)))
}

// endregion

func with(event any) func(bool) ([]any, error) {
	return func(bool) ([]any, error) { return []any{event}, nil }
}
