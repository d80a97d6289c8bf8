package erasure

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
)

// checkSpelling refuses a subject that never had a key if another spelling has one, because its erasure would succeed and
// remove nothing. An erasure that is under way can always be resumed.
func (e *Erasures) checkSpelling(ctx context.Context, tx pgx.Tx, r Request) error {
	if err := personal.CheckSubject(r.key()); err != nil {
		return err
	}
	var other string
	err := tx.QueryRow(ctx, e.sql(`
SELECT s FROM unnest($3::text[]) s
 WHERE `+keyring.HasKeySQL("$2 || s")+` AND NOT `+keyring.HadKeySQL("$1")+`
   AND NOT EXISTS (SELECT FROM {schema}.erasures e WHERE subject = $1 AND (completed_at IS NULL OR `+versions.IsOutdatedSQL+`)) LIMIT 1`),
		r.key(), strings.TrimSuffix(r.key(), r.Subject), r.spellings()).Scan(&other)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	return &eventstore.InvalidError{Field: "Subject", Value: r.Subject, Reason: "has no data, but another spelling of it has", Remedy: fmt.Sprintf("pass %q", other)}
}

// spellings returns the texts that a caller may have meant by the subject of r.
func (r Request) spellings() (texts []string) {
	text := strings.TrimPrefix(strings.TrimSpace(r.Subject), tenancy.Prefix(r.Tenant, ""))
	forms := []string{text}
	if id, err := uuid.Parse(text); err == nil {
		forms = append(forms, id.String(), strings.ReplaceAll(id.String(), "-", ""))
	} else if n, err := strconv.ParseUint(strings.TrimPrefix(text, "+"), 10, 64); err == nil {
		forms = append(forms, strconv.FormatUint(n, 10))
	}
	for _, form := range forms {
		texts = append(texts, form, strings.ToLower(form), strings.ToUpper(form))
	}
	return texts
}
