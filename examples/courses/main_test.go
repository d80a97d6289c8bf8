package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const wantOutput = `students with one address: 1 of 5 accepted; the email is already taken
courses with three seats: 16 of 16 accepted
students for one course: 3 of 20 accepted; the course has no free seat
courses for one student: 10 of 15 accepted; a student may take at most ten courses
`

func TestRunOutput(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if err := run(t.Context(), pgtest.New(t), &out); err != nil || out.String() != wantOutput {
		t.Errorf("got error %v and output\n%s\nwant\n%s", err, out.String(), wantOutput)
	}
}

func newSchool(store aggregate.Store) School {
	return School{aggregate.NewRepository(store, StudentType), aggregate.NewRepository(store, CourseType), aggregate.NewRepository(store, SubscriptionType)}
}

// region scenario

func TestCourseHasACapacity(t *testing.T) {
	t.Parallel()
	s := aggregatetest.ForWork(t)
	school := newSchool(s.Store()) // calls aggregate.NewRepository for each type
	s.Given(aggregatetest.In(school.Courses, "go", Offered{Course: "go", Seats: 1}))
	s.WhenCommand(school.Subscribe, Subscribe{Course: "go", Student: "ada"}).ThenResult(0).
		Then(aggregatetest.In(school.Subscriptions, "go/ada", Subscribed{Course: "go", Student: "ada"}))
	s.WhenCommand(school.Subscribe, Subscribe{Course: "go", Student: "bob"}).ThenError(ErrFull)
}

// endregion

func TestStudentTakesAtMostTenCourses(t *testing.T) {
	t.Parallel()
	s := aggregatetest.ForWork(t)
	school := newSchool(s.Store())
	s.Given(aggregatetest.In(school.Courses, "go", Offered{"go", 5}))
	for i := range 10 {
		s.Given(aggregatetest.In(school.Subscriptions, fmt.Sprint(i, "/ada"), Subscribed{fmt.Sprint(i), "ada"}))
	}
	s.WhenCommand(school.Subscribe, Subscribe{"go", "ada"}).ThenError(ErrTooMany)
}

func TestEmailIsUniqueInAnyCase(t *testing.T) {
	t.Parallel()
	s := aggregatetest.ForWork(t)
	school := newSchool(s.Store())
	s.Given(aggregatetest.In(school.Students, "ada", Registered{"ada", "ada@example.com"}))
	s.WhenCommand(school.Register, Register{"bob", "Ada@Example.com"}).ThenError(eventstore.ErrTaken)
	s.WhenCommand(school.Register, Register{"bob", "bob@example.com"}).
		Then(aggregatetest.In(school.Students, "bob", Registered{"bob", "bob@example.com"}))
}
