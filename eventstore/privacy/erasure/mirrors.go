package erasure

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// awaitMirrors takes erasures whose views are clean, and returns those whose changes have reached all mirrors. Later changes
// do not count, so steady traffic holds up no erasure.
func (e *Erasures) awaitMirrors(ctx context.Context, tx pgx.Tx, subjects []string) (ready []string, _ error) {
	views, err := mirror.Views(ctx, tx, e.schema)
	if len(views) == 0 || err != nil {
		return subjects, err
	}
	var targets []string // they count as outside copies until they are current, in case their mirror is retired first
	for name := range views {
		targets = append(targets, versions.MirrorKind+" "+name)
	}
	_, err = tx.Exec(ctx, e.setSQL("clean_at = statement_timestamp(), outside = outside || $2::text[]")+" AND clean_at IS NULL", subjects, targets)
	if err != nil {
		return nil, err
	}
	waits, err := e.mirrorWaits(ctx, tx, subjects)
	if err != nil {
		return nil, err
	}
	lacks := map[cleaning]mirror.Lack{}
	for _, w := range waits {
		if w.Moved {
			err = mirror.DropTenant(ctx, tx, e.schema, w.Tenant)
		} else if _, asked := lacks[w.cleaning]; !asked {
			lacks[w.cleaning], err = e.unsent(ctx, tx, w.cleaning)
		}
		if err != nil {
			return nil, err
		}
		if w.Moved || lacks[w.cleaning].Mirror == "" {
			ready = append(ready, w.key())
		}
	}
	_, err = tx.Exec(ctx, e.setSQL("outside = ARRAY(SELECT unnest(outside) EXCEPT SELECT unnest($2::text[]))")+" AND outside && $2", ready, targets)
	return ready, err
}

// retiredMirrorFinding is for a mirror that was retired while an erasure waited for it. Its target may have been emptied.
func retiredMirrorFinding(name string, deletion bool) finding.Finding {
	return finding.Finding{
		Code: uncheckedCode(deletion), Subject: "mirror/" + name, Guess: true, Suspicion: true,
		Cause:  fmt.Sprintf("mirror %q was retired before it had sent all changes, so its target may still hold removed values", name),
		Remedy: "empty that target, and accept this finding",
	}
}

// cleaning says when the views of a tenant were found clean. The erasures of one batch share it.
type cleaning struct {
	tenant string
	at     time.Time
}

type mirrorWait struct {
	Request
	cleaning
}

// mirrorWaits leaves out the erasures whose views have not been found clean.
func (e *Erasures) mirrorWaits(ctx context.Context, db pgsql.DB, subjects []string) ([]mirrorWait, error) {
	rows, _ := db.Query(ctx, e.sql("SELECT subject, clean_at, "+tenantsql.HasTenantsSQL+" FROM {schema}.erasures WHERE subject = ANY ($1) AND clean_at IS NOT NULL"), subjects)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (w mirrorWait, err error) {
		var hasTenants bool
		err = row.Scan(&w.Subject, &w.at, &hasTenants)
		w.splitSubject(hasTenants)
		w.tenant = w.Tenant
		return w, err
	})
}

func (e *Erasures) unsent(ctx context.Context, db pgsql.DB, c cleaning) (mirror.Lack, error) {
	return mirror.Query{Store: e.schema, Tenant: c.tenant, Before: c.at}.Lacking(ctx, db)
}

// describeMirrors fills in s.Pending and s.outlook if the erasure waits for a mirror.
func (e *Erasures) describeMirrors(ctx context.Context, s *Status) error {
	db := pgsql.Maintenance(e.pool)
	if used, err := mirror.InUse(ctx, db, e.schema); !used || s.Moved {
		return err
	}
	waits, err := e.mirrorWaits(ctx, db, []string{s.key()})
	if len(waits) == 0 {
		return err
	}
	lack, err := e.unsent(ctx, db, waits[0].cleaning)
	if lack.Mirror == "" {
		return err
	}
	s.Pending = []string{lack.String()}
	if !lack.Advancing {
		s.outlook = stalled
	}
	if !lack.Advancing && !lack.Troubled {
		s.Pending[0] += "; if the mirror was removed, empty its target and run `" + safetext.Command("daybook retire %s --reason WHY", lack.Mirror) + "`"
	}
	return nil
}
