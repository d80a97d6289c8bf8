package erasure

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// remains is a kind of place in which removed values may outlast a completed erasure.
type remains struct {
	// ofSubjectsSQL selects a subject and a place, for the erasures of the subjects in $1.
	ofSubjectsSQL string
	// summarySQL selects the places of all completed erasures.
	summarySQL string
	newPlace   func() place
}

// place is one row of a query of [remains].
type place interface {
	targets() []any
	finding() finding.Finding
}

// addRemains adds the places of each kind to the statuses of the given subjects.
func (e *Erasures) addRemains(ctx context.Context, subjects []string, bySubject map[string]*Status, kinds ...remains) error {
	for _, kind := range kinds {
		var subject string
		p := kind.newPlace()
		rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(kind.ofSubjectsSQL), subjects)
		if _, err := pgx.ForEachRow(rows, append([]any{&subject}, p.targets()...), func() error {
			bySubject[subject].unchecked = append(bySubject[subject].unchecked, p.finding())
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// appendRemains appends the places of each kind to found, for all completed erasures.
func (e *Erasures) appendRemains(ctx context.Context, found []finding.Finding, kinds ...remains) ([]finding.Finding, error) {
	for _, kind := range kinds {
		p := kind.newPlace()
		rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(kind.summarySQL))
		if _, err := pgx.ForEachRow(rows, p.targets(), func() error {
			found = append(found, p.finding())
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// uncheckedCode returns the code of a finding about a place.
func uncheckedCode(deletion bool) string {
	if deletion {
		return "deletion-unchecked"
	}
	return "erasure-unchecked"
}
