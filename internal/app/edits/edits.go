// Package edits finds out how a program has changed since it last started on a development database, and makes the
// database follow: it rebuilds what the code derives from events, and retires what the program no longer registers.
//
// A row of the shapes table records the build and the names of each application. Several programs may share a store, such
// as a service and a script that fills it. A program therefore retires only the names that it has registered itself, and
// that no other program registers. It does not replace what another program is running on, unless it has made that itself.
package edits

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
)

// scope is the key of the row in the shapes table.
const scope = "development"

// Relay is the name that an App registers if it publishes.
var Relay = names.Name{Kind: "relay", Name: "outbox-relay"}

// Program describes the running code.
type Program struct {
	// Path is the import path of the main package, or the executable's name. Build identifies the executable.
	Path, Build string
	Names       []names.Name
}

// record is the stored state of one application. It is stored as JSON.
type record struct {
	Program string `json:"program"`
	// Build is the build that the store has followed completely. It is empty while the store follows another.
	Build string       `json:"build"`
	Names []names.Name `json:"names"`
	// Gone lists the names that have yet to be retired.
	Gone []names.Name `json:"gone,omitempty"`
	// Made lists the names whose stored state follows this program's code. A name is in one record's list at most.
	Made []names.Name `json:"made,omitempty"`
}

// Edit is the difference between a program and its last start. The caller excludes other processes while it uses one.
type Edit struct {
	// Changed is false if the same build has started before with all these names, and no other program has replaced one.
	Changed bool
	// FormerBuild is the build that this one replaces, or "".
	FormerBuild string

	program Program
	shapes  shapecheck.Checker
	row     *shapecheck.Row
	records []*record
	own     *record
	// users has a running process of another program for each name that it shares with this one.
	users map[names.Name]string
}

// Read compares the program with the store. It writes nothing.
func Read(ctx context.Context, shapes shapecheck.Checker, p Program) (e *Edit, err error) {
	e = &Edit{program: p, shapes: shapes}
	e.row, err = shapes.Load(ctx, scope, &e.records)
	if err != nil {
		return nil, fmt.Errorf("read the last start: %w", err)
	}
	registers := func(n names.Name) bool { return slices.Contains(p.Names, n) }
	// One program may have several Apps, and two Apps that have no name in common are not versions of each other.
	i := slices.IndexFunc(e.records, func(r *record) bool {
		return r.Program == p.Path && (len(r.Names) == 0 || slices.ContainsFunc(r.Names, registers))
	})
	if i < 0 {
		i = len(e.records)
		e.records = append(e.records, &record{Program: p.Path})
	}
	e.own = e.records[i]
	if e.own.Build != p.Build { // a name that the same build omits depends on its arguments, and is not gone
		e.Changed = true
		e.FormerBuild = e.own.Build
		e.own.Gone = append(e.own.Gone, e.own.Names...)
		e.own.Names = nil
	}
	for _, n := range p.Names {
		if !slices.Contains(e.own.Names, n) {
			e.Changed = true
			e.own.Names = append(e.own.Names, n)
		}
	}
	e.own.Gone = slices.DeleteFunc(e.own.Gone, func(n names.Name) bool {
		return slices.ContainsFunc(e.records, func(r *record) bool { return slices.Contains(r.Names, n) })
	})
	return e, nil
}

// IsGone reports whether the program used to register a name that no program registers now.
func (e *Edit) IsGone(n names.Name) bool { return slices.Contains(e.own.Gone, n) }

// Begin records the program's names before the store installs them. Until [Edit.End], every start counts as an edit.
func (e *Edit) Begin(ctx context.Context) error {
	e.own.Build = ""
	e.takeOver()
	return e.save(ctx)
}

// End records that the store has followed the program.
func (e *Edit) End(ctx context.Context) error {
	e.own.Build = e.program.Build
	return e.save(ctx)
}

func (e *Edit) save(ctx context.Context) error {
	saved, err := e.shapes.Save(ctx, e.row)
	if err == nil && !saved {
		err = errors.New("another transaction has changed it: start again")
	}
	if err != nil {
		return fmt.Errorf("record the start: %w", err)
	}
	return nil
}
