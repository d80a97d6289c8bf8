package erasure

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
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

// outdatedSQL is true for a completed erasure that might find more values if it ran again.
const outdatedSQL = "(completed_at IS NOT NULL AND NOT " + control.IsDeletionSQL + " AND checked_tags IS DISTINCT FROM " + shapecheck.PersonalDigestSQL + ")"

// reopen makes an outdated erasure pending again.
func (e *Erasures) reopen(ctx context.Context, tx pgx.Tx, subject string) error {
	tag, err := tx.Exec(ctx, e.sql(`
UPDATE {schema}.erasures e SET phase = 'keys', leases_end = NULL, completed_at = NULL, first_completed_at = coalesce(first_completed_at, completed_at),
       projections = '{}', readers = '{}', not_erased = '{}', tags_at_scan = NULL, checked_tags = NULL,
       outside = nullif(ARRAY(`+versions.CarriedSQL+`), '{}')
 WHERE subject = $1 AND `+outdatedSQL), subject)
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	return versions.Unmark(ctx, tx, e.schema, subject)
}

// outdatedFinding returns the finding for outdated erasures. which names them at the start of the message.
func outdatedFinding(which string) finding.Finding {
	return finding.Finding{
		Code: "erasure-outdated", Cause: which + " ran before the personal tags changed, or with an earlier release, so copies may remain",
		Remedy: "forget the subject again, or all of them with `daybook erasure export | daybook erasure import -`",
	}
}
