package sagamanager

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/saga"
)

// knowingSender is a Sender whose Knows method accepts only some command types.
type knowingSender struct {
	*fakeSender
	known []reflect.Type
}

func (p knowingSender) Knows(payload reflect.Type) error {
	if slices.Contains(p.known, payload) {
		return nil
	}
	return fmt.Errorf("no handler for %s", payload)
}

type (
	doStep       struct{}
	undoStep     struct{}
	reportEnd    struct{}
	sendReminder struct{}
	walker       struct{ To string }
)

// New reports every command that has no handler, with its step.
func TestNewReportsMissingHandlers(t *testing.T) {
	t.Parallel()
	walk := saga.Define(saga.Process[walker]{
		Name: "walk", Version: 3, Events: scriptEvents, Start: saga.StartOn(func(saga.Event[opened]) walker { return walker{} }),
		Steps: []saga.Step[walker]{
			{Name: "go", Do: saga.Send(func(walker) (string, doStep) { return "", doStep{} }), Undo: saga.Send(func(walker) (string, undoStep) { return "", undoStep{} })},
			{Name: "both", Together: []saga.Step[walker]{{Name: "again", Do: saga.Send(func(walker) (string, doStep) { return "", doStep{} }), NothingToUndo: "no"}}},
		},
		Completed: saga.Send(func(walker) (string, reportEnd) { return "", reportEnd{} }),
	})
	remind := saga.After("remind", time.Hour, scriptEvents, saga.When(func(e saga.Event[opened]) (string, sendReminder) { return e.Stream.ID, sendReminder{} }), saga.Unless())
	react := saga.NewReactor("react", scriptEvents, saga.When(func(e saga.Event[opened]) (string, sendReminder) { return "", sendReminder{} }))
	types := []reflect.Type{reflect.TypeFor[doStep](), reflect.TypeFor[undoStep](), reflect.TypeFor[reportEnd](), reflect.TypeFor[sendReminder]()}
	all := []testDefinition{walk, remind, react}
	if _, err := newTestManager(&pgxpool.Pool{}, newFakeSender(), knowingSender{newFakeSender(), types}, Config{}, all...); err != nil {
		t.Errorf("all commands are known: got %v, want no error", err)
	}
	if _, err := newTestManager(&pgxpool.Pool{}, newFakeSender(), newFakeSender(), Config{}, all...); err != nil {
		t.Errorf("sender without Knows: got %v, want no error", err)
	}
	_, err := newTestManager(&pgxpool.Pool{}, newFakeSender(), knowingSender{newFakeSender(), types[:1]}, Config{}, all...)
	for _, want := range []string{
		`define "walk" version 3: step "go": field Undo sends sagamanager.undoStep, which has no handler: register one first with daybook.Command or bus.Handle`,
		`define "walk" version 3: field Completed sends sagamanager.reportEnd`, `define "remind" version 1: field when sends sagamanager.sendReminder`, `define "react" version 1: field when sends`,
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	var fault *saga.DefinitionError
	if !errors.As(err, &fault) || strings.Contains(fmt.Sprint(err), "saga.doStep") {
		t.Errorf("got %v, want a DefinitionError that omits the known command", err)
	}
}
