package handlertx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// The erased values of one subject are equal, and only its strings differ from those of other subjects. A unique index
// accepts a value only once, and a narrow column has no room for the suffix of a string. So a value is changed only after
// it has violated a constraint, and preferably in the statement's arguments, where the handler does not see the change.

// shortSuffix is the length of the suffix that is tried in a narrow column.
const shortSuffix = 6

// maxVariants limits how often one event is repeated with other values.
const maxVariants = 50

// Try calls run in a savepoint. If run violates a constraint that other erased values may satisfy, Try rolls it back and
// returns the constraint's name.
func (t *Tap) Try(ctx context.Context, run func() error) (constraint string, err error) {
	if _, err := t.Tx.Exec(ctx, "SAVEPOINT daybook_erased"); err != nil {
		return "", err
	}
	if err = run(); err == nil {
		// Deferred constraints are checked in a savepoint of their own, and again at the commit.
		_, deferred := t.Tx.Exec(ctx, "SAVEPOINT daybook_deferred; SET CONSTRAINTS ALL IMMEDIATE")
		if t.violated(deferred) == "" {
			_, err = t.Tx.Exec(ctx, "ROLLBACK TO daybook_deferred; RELEASE daybook_erased")
			return "", err
		}
		err = deferred
	}
	if constraint = t.violated(err); constraint == "" && !t.variant.changes() {
		return "", err
	}
	if _, undoErr := t.Tx.Exec(ctx, "ROLLBACK TO daybook_erased; RELEASE daybook_erased"); undoErr != nil {
		return "", errors.Join(err, undoErr)
	}
	return constraint, err
}

// violated returns the constraint or the limit of length that caused err, or "". It also checks the connection's last
// error, because a handler may have replaced the error.
func (t *Tap) violated(err error) (constraint string) {
	const uniqueViolation, exclusionViolation = "23505", "23P01"
	const tooLong, checkViolation = "22001", "23514"
	server, ok := errors.AsType[*pgconn.PgError](err)
	if conn := t.Conn().PgConn(); !ok && err != nil && conn.TxStatus() == 'E' {
		server, _ = service.ConnFailures(conn)
	}
	if server == nil || !slices.Contains([]string{uniqueViolation, exclusionViolation, tooLong, checkViolation}, server.Code) {
		return ""
	}
	if t.variant != nil {
		t.variant.misfit = server.Code == tooLong || server.Code == checkViolation
	}
	if server.Code == tooLong { // the message has only the column's type, which tells two limits apart
		return server.Message
	}
	return server.TableName + "." + server.ConstraintName
}

// Distinguish calls run, which handles erased values. While run violates a constraint, Distinguish repeats it with more
// of those values made distinct. If no variant helps, it returns the result of a run with the unchanged values. seed
// identifies the event or subject.
func (t *Tap) Distinguish(ctx context.Context, seed string, run func() error) error {
	v := &variant{seed: seed}
	t.variant = v
	defer func() { t.variant = nil }()
	constraint, err := t.Try(ctx, run)
	if constraint == "" {
		return err
	}
	var resolved []string // places that have resolved the violation of an earlier constraint
	for tries, i := 0, 0; tries < maxVariants && ctx.Err() == nil; tries, i = tries+1, i+1 {
		options := v.options()
		if i == len(options) {
			break
		}
		v.chosen = slices.Concat(resolved, options[i])
		next, err := t.Try(ctx, run)
		if err == nil {
			return nil
		} else if next != "" && next != constraint {
			resolved, constraint, i = v.chosen, next, -1
		}
	}
	t.variant = nil
	return run()
}

// Payload returns the payload to pass to a handler. Within [Tap.Distinguish], it may make some of the erased values
// distinct.
func (t *Tap) Payload(payload any) any {
	v := t.variant
	if v == nil {
		return payload
	}
	return personal.DistinguishFields(payload, func(field string) (uint64, bool) { return v.pick(&v.fields, field) })
}

// variant selects the erased values to make distinct. A place is where such a value occurs: an argument or literal of a
// statement, or a field of the payload.
type variant struct {
	seed              string
	picked            int
	arguments, fields []string // the places that were seen
	short, bare       []string // the arguments again, as places that keep a part of their suffix, or none
	chosen            []string
	misfit            bool // the latest violation may be due to a suffix, and is no collision
}

func (v *variant) changes() bool { return v != nil && len(v.chosen) > 0 }

// options lists the sets of places to try, least intrusive first.
func (v *variant) options() [][]string {
	first, second := v.arguments, v.fields
	if v.misfit {
		first, second = v.short, v.bare
	}
	options := append(slices.Collect(slices.Chunk(first, 1)), first)
	options = slices.AppendSeq(options, slices.Chunk(second, 1))
	for i := 0; v.misfit && i < len(second); i++ { // one value may be a key, which must keep its suffix
		options = append(options, slices.Delete(slices.Clone(second), i, i+1))
	}
	return append(options, slices.Concat(first, second))
}

// pick adds a place to seen. If the place is chosen, it returns a new number for the value there. The number has 31
// bits, to fit narrow columns.
func (v *variant) pick(seen *[]string, place string) (n uint64, chosen bool) {
	if !slices.Contains(*seen, place) {
		*seen = append(*seen, place)
	}
	if !slices.Contains(v.chosen, place) {
		return 0, false
	}
	v.picked++
	return personal.Number(fmt.Sprint(v.seed, " ", v.picked)) >> 33, true
}

// text returns the value for an erased text in an argument.
func (v *variant) text(place, erased string) string {
	n, distinct := v.pick(&v.arguments, place)
	_, short := v.pick(&v.short, "short "+place)
	_, bare := v.pick(&v.bare, "bare "+place)
	switch {
	case distinct:
		return personal.WithSuffix(n)
	case bare:
		return personal.Erased
	case short:
		return erased[:min(len(erased), len(personal.Erased)+shortSuffix)]
	}
	return erased
}

// statement returns sql and args with distinct values at the chosen places.
func (v *variant) statement(sql string, args []any) (string, []any) {
	args = slices.Clone(args)
	for i := range args {
		args[i] = personal.ReplaceTexts(args[i], func(erased string) string { return v.text(fmt.Sprint("argument ", i, " of ", sql), erased) })
	}
	parts := strings.Split(sql, "'"+personal.Erased+"'")
	changed := parts[0]
	for i, rest := range parts[1:] {
		literal := personal.Erased
		if n, chosen := v.pick(&v.arguments, fmt.Sprint("literal ", i, " of ", sql)); chosen {
			literal = personal.WithSuffix(n)
		}
		changed += "'" + literal + "'" + rest
	}
	return changed, args
}
