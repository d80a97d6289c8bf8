package erasure

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// tags holds the personal fields that the releases of the store's applications have recorded.
type tags struct {
	types      map[typeName]taggedType
	categories []string // categories of the aggregates that have personal fields
}

type typeName struct{ kind, name string }

type taggedType struct {
	fields []personal.Field // empty if only an earlier release of Daybook has recorded the type
	// severalSubjects means that the subject of an unencrypted value may be missing from the payload's envelope.
	severalSubjects bool
}

func (e *Erasures) readTags(ctx context.Context, tx pgx.Tx) (tags, error) {
	t := tags{types: map[typeName]taggedType{}}
	fields, err := shapecheck.PersonalFields(ctx, tx, e.schema)
	if err != nil {
		return t, err
	}
	for _, f := range fields {
		key := typeName{f.Kind, f.Type}
		tagged := t.types[key]
		tagged.fields = append(tagged.fields, f)
		tagged.severalSubjects = tagged.severalSubjects || f.SubjectDepth > 0 || !slices.Equal(f.SubjectNames, tagged.fields[0].SubjectNames)
		t.types[key] = tagged
	}
	byCategory, err := shapecheck.PersonalEvents(ctx, tx, e.schema)
	for category, names := range byCategory {
		t.categories = append(t.categories, category)
		for _, name := range names {
			t.addType(typeName{shape.Event, name})
		}
	}
	return t, err
}

// addType records that a type has personal fields, even if the fields are unknown.
func (t tags) addType(name typeName) {
	if _, known := t.types[name]; !known {
		t.types[name] = taggedType{}
	}
}

func (t tags) names() (names []string) {
	for key := range t.types {
		names = append(names, key.name)
	}
	return names
}

// reopen makes the selected erasures pending again, if they are outdated.
func (e *Erasures) reopen(ctx context.Context, tx pgx.Tx, which selection, subject string) error {
	rows, _ := tx.Query(ctx, e.sql(`
UPDATE {schema}.erasures e SET phase = 'keys', leases_end = NULL, completed_at = NULL, first_completed_at = coalesce(first_completed_at, completed_at),
       projections = '{}', readers = '{}', not_erased = '{}', tags_at_scan = NULL, checked_tags = NULL,
       outside = nullif(ARRAY(`+versions.CarriedSQL+`), '{}')
 WHERE `+string(which)+` AND `+versions.IsOutdatedSQL+` RETURNING subject`), subject)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(subjects) == 0 {
		return err
	}
	return versions.Unmark(ctx, tx, e.schema, subjects)
}

// repeatOutdated reopens the outdated erasures of all tenants that are at rest.
func (e *Erasures) repeatOutdated(ctx context.Context) error {
	return pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		var found bool // even an update of no row would redact the errors of the workers
		if err := tx.QueryRow(ctx, e.sql("SELECT "+versions.AnyOutdatedSQL)).Scan(&found); !found {
			return err
		}
		return e.reopen(ctx, tx, completedErasures+" AND "+selection(atRestSQL), "")
	})
}
