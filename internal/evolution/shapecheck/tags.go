package shapecheck

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// withPersonal returns a copy of fields to which the personal fields of the scope's types are added. Both maps go from
// type name to field paths.
func (s Scope) withPersonal(fields map[string][]string) map[string][]string {
	all := map[string][]string{}
	maps.Copy(all, fields)
	for name, t := range s.Types {
		if s.Partial || t.Name != name || !t.Current() {
			continue
		}
		if paths, _ := personal.Paths(t.Chain.GoType()); len(paths) > 0 {
			all[name] = slices.Compact(slices.Sorted(slices.Values(append(paths, all[name]...))))
		}
	}
	return all
}

// CheckTags returns an error for each field that another release tagged as personal and this release does not. It
// returns no error if this release has passed the check before, because old processes must be able to restart during a
// deploy. [Checker.LostTags] keeps the fields from being stored in that case.
func (c Checker) CheckTags(ctx context.Context, scopes ...Scope) error {
	var refusals []error
	err := c.eachTagged(ctx, scopes, func(t taggedType) {
		switch f := t.finding(); {
		case len(t.lost) == 0, t.startedBefore():
		case c.Development:
			refusals = append(refusals, misfit(f.Cause+": "+f.Remedy))
		default:
			refusals = append(refusals, errors.New(f.Cause+": "+f.Remedy))
		}
	})
	return cmp.Or(err, errors.Join(refusals...))
}

// misfit is a refusal that a development database lists among its incompatible changes.
type misfit string

func (m misfit) Error() string { return string(m) }

func (misfit) Is(target error) bool { return target == shape.ErrIncompatible }

// LostTags reports the fields that another release encrypts and this one does not. From then on, their types refuse to
// store a value in them, unless accepted lists the finding.
func (c Checker) LostTags(ctx context.Context, accepted []string, scopes ...Scope) (found []finding.Finding, err error) {
	withheld := map[*upcast.Chain][]string{} // a renamed type has several names
	err = c.eachTagged(ctx, scopes, func(t taggedType) {
		fields := withheld[t.chain]
		if len(t.lost) > 0 {
			found = append(found, t.finding())
			finding.Accept(found, accepted)
		}
		for _, path := range t.lost {
			if !found[len(found)-1].Accepted {
				fields = append(fields, path[strings.LastIndexByte(path, '.')+1:])
			}
		}
		withheld[t.chain] = fields
	})
	for chain, fields := range withheld {
		chain.Withhold(fields)
	}
	return found, err
}

// taggedType is a type of this release in which some release has tagged a field as personal.
type taggedType struct {
	kind, name    string
	chain         *upcast.Chain
	lost          []string // the Go paths of those fields that have no tag here
	startedBefore func() bool
}

func (t taggedType) finding() finding.Finding {
	return finding.Finding{
		Code: "personal-tag-lost", Subject: t.name, AfterRollback: true,
		Cause: fmt.Sprintf("%s %q: field %s is personal in another release, but %s would store it unencrypted, so it could not be erased",
			t.kind, t.name, strings.Join(t.lost, " and field "), t.chain.GoType()),
		Remedy: `tag it privacy:"personal", or privacy:"public" if that is intended`,
	}
}

func (c Checker) eachTagged(ctx context.Context, scopes []Scope, each func(taggedType)) error {
	for _, s := range scopes {
		if s.Partial {
			continue
		}
		r, err := c.load(ctx, s)
		if err != nil {
			return fmt.Errorf("check the shapes of %s: %w", s.Name, err)
		}
		startedBefore := func() bool { return slices.Contains(r.Accepted, s.fingerprint(s.Entries(), c.Ignore)) }
		for _, name := range slices.Sorted(maps.Keys(r.Personal)) {
			if t := s.Types[name]; t != nil && t.Current() {
				_, untagged := personal.Paths(t.Chain.GoType())
				lost := slices.DeleteFunc(untagged, func(path string) bool { return !slices.Contains(r.Personal[name], path) })
				each(taggedType{s.Kind, name, t.Chain, lost, startedBefore})
			}
		}
	}
	return nil
}

// recordTags stores the paths of the personal fields in each payload type. An erasure uses them to find values that
// were stored unencrypted, before their field was tagged. Each field has a row whose key begins with "personal". The
// row stays until a release tags the field as public.
//
// A new row is marked "renamed" if a former name of its type already has the same field, and no event can have been
// stored under the new name. The other versions of a saga count as former names of its state. The rows of a call are
// always marked, because they repeat those of the state. A marked row does not make erasures outdated.
//
// Call recordTags before saving the changed rows, because they declare the new name.
func (c Checker) recordTags(ctx context.Context, scopes []Scope, changed []*Row) error {
	tagged, public := map[string]personal.Field{}, []string{}
	formerNames := map[string][]string{} // by row
	callRows := []string{}
	for _, s := range scopes {
		for name, t := range s.Types {
			if t.Chain == nil || s.Kind == shape.Result { // an erasure does not search results for untagged values
				continue
			}
			for _, f := range t.Chain.TaggedFields() {
				f.Kind, f.Type = s.Kind, name
				if row := fmt.Sprintf("personal %s %q %d %q", f.Kind, f.Type, f.Version, f.Path); f.Public {
					public = append(public, row)
				} else {
					tagged[row] = f
					switch {
					case slices.Contains(s.Calls, name):
						callRows = append(callRows, row)
					case foundEvents(changed, name):
					case s.Kind == shape.State:
						formerNames[row] = []string{s.saga}
					case name == t.Name && len(t.Former) > 0:
						formerNames[row] = t.Former
					}
				}
			}
		}
	}
	if len(tagged)+len(public) == 0 {
		return nil
	}
	former, _ := json.Marshal(formerNames) // strings always encode
	rows, err := json.Marshal(tagged)
	if err == nil {
		_, err = c.DB.Exec(ctx, pgsql.Expand(`
WITH removed AS (DELETE FROM {schema}.shapes WHERE scope = ANY ($2::text[]) AND NOT $1::text::jsonb ? scope)
INSERT INTO {schema}.shapes (scope, revision, record)
SELECT key, 1, CASE WHEN key = ANY ($4::text[]) OR $3::text::jsonb ? key
         AND EXISTS (SELECT FROM {schema}.shapes s WHERE s.scope LIKE 'personal %' AND CASE WHEN value ->> 'kind' = $5
                       THEN ($3::text::jsonb -> key) ? regexp_replace(s.record ->> 'type', ' v[0-9]+$', '')
                        AND s.record - 'type' - 'version' - 'renamed' = value - 'type' - 'version'
                       ELSE ($3::text::jsonb -> key) ? (s.record ->> 'type') AND s.record - 'type' - 'renamed' = value - 'type' END)
         AND NOT EXISTS (SELECT FROM {schema}.shapes s, jsonb_build_array(jsonb_build_object('name', value -> 'type')) entry
                          WHERE s.record -> 'declared' @> entry OR s.record -> 'stored' @> entry)
       THEN value || '{"renamed": true}' ELSE value END
  FROM jsonb_each($1::text::jsonb) ORDER BY key
    ON CONFLICT DO NOTHING`, c.Schema), string(rows), public, string(former), callRows, shape.State)
	}
	if err == nil || pgsql.IsContention(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) { // leave the recording to another process
		return nil
	}
	return fmt.Errorf("record the personal fields: %w", err)
}

// isState reports whether chain describes the state of a saga, which is also the payload of the saga's calls.
func isState(scopes []Scope, chain *upcast.Chain) bool {
	for _, s := range scopes {
		for _, t := range s.Types {
			if s.Kind == shape.State && t.Chain == chain {
				return true
			}
		}
	}
	return false
}

// foundEvents reports whether the check that changed the rows has found stored events of the type name.
func foundEvents(changed []*Row, name string) bool {
	return slices.ContainsFunc(changed, func(row *Row) bool {
		r, ok := row.value.(*record)
		return ok && hasName(r.Stored, name)
	})
}

// MarkCopies records that a consumer has copied a personal value into a field without a privacy tag. The report of an
// erasure then lists that consumer.
func MarkCopies(ctx context.Context, db pgsql.DB, schema, consumer string) error {
	_, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`INSERT INTO {schema}.shapes (scope, revision, record) VALUES ('copies ' || $1, 1, '{}') ON CONFLICT DO NOTHING`, schema), consumer)
	return err
}
