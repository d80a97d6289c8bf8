package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// givenName is a name from the command line.
type givenName struct {
	kind  browse.NameKind
	value string
}

// require makes withDatabase refuse to run the command unless the names exist. Use it for filters, where a misspelled
// name would look like an empty result. Empty names are ignored.
func (s *settings) require(kind browse.NameKind, names ...string) {
	for _, name := range names {
		s.required = append(s.required, givenName{kind, name})
	}
}

// suggest makes withDatabase add the nearest names to a refusal if name does not exist. Use it for commands that
// refuse an unknown name themselves.
func (s *settings) suggest(kind browse.NameKind, name string) {
	s.suggested = append(s.suggested, givenName{kind, name})
}

// checkNames returns an error for the first name that does not exist. If refusal is not nil, it extends that error.
func (s *settings) checkNames(ctx context.Context, db pgsql.DB, names []givenName, refusal error) error {
	for _, n := range names {
		if n.value == "" || pgsql.CheckSchema(s.schema) != nil { // the command reports an invalid schema
			continue
		}
		switch nearest, err := n.kind.LookUp(ctx, browse.Reader{DB: db, Schema: s.schema}, n.value); {
		case err != nil:
			return cmp.Or(refusal, fmt.Errorf("look up %s %.200q: %w", n.kind.Noun, n.value, err))
		case nearest != "" && refusal != nil:
			return fmt.Errorf("%w; %s", refusal, nearest)
		case nearest != "":
			return &exitError{exitRefused, fmt.Errorf("no %s %.200q; %s", n.kind.Noun, n.value, nearest)}
		}
	}
	return refusal
}
