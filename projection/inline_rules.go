package projection

import (
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// tableRules describes the constraints and triggers that the application has put on the tables of inline views. They must
// see the rows after each append: an overdraft is refused even if a later deposit of the same transaction covers it.
type tableRules struct {
	exist    bool
	deferred string // the quoted names of the constraints that wait for the commit, with commas
}

// queueRead reads the rules anew for each transaction, because they can be added at any time.
func (t *tableRules) queueRead(b *pgx.Batch, runs []*inlineRun) {
	tables := make([]string, len(runs))
	for i, r := range runs {
		tables[i] = r.d.table.Quoted
	}
	b.Queue(tableRulesSQL, tables, pgsql.Quote(runs[0].d.ref.Store)).QueryRow(func(row pgx.Row) error {
		return row.Scan(&t.exist, &t.deferred)
	})
}

// queueDeferredChecks checks what the commit of the last append would check.
func (t *tableRules) queueDeferredChecks(b *pgx.Batch) {
	if t.deferred != "" {
		b.Queue("SET CONSTRAINTS " + t.deferred + " IMMEDIATE")
		b.Queue("SET CONSTRAINTS " + t.deferred + " DEFERRED")
	}
}

// tableRulesSQL reads the rules of the tables $1. Foreign keys and deferred constraints have triggers. The functions of
// Daybook's own triggers are in the store's schema, $2.
const tableRulesSQL = `
SELECT count(*) > 0, coalesce(string_agg(DISTINCT r.deferred, ', '), '')
  FROM unnest($1::text[]::regclass[]) AS v(id), LATERAL (
    SELECT NULL::text AS deferred FROM pg_constraint c WHERE c.conrelid = v.id AND c.contype IN ('c', 'x')
    UNION ALL
    SELECT NULL FROM pg_index i WHERE i.indrelid = v.id AND i.indisunique AND NOT i.indisprimary
    UNION ALL
    SELECT (SELECT format('%s.%I', c.connamespace::regnamespace, c.conname) FROM pg_constraint c WHERE c.oid = t.tgconstraint AND c.condeferred)
      FROM pg_trigger t WHERE t.tgrelid = v.id AND (SELECT p.pronamespace FROM pg_proc p WHERE p.oid = t.tgfoid) <> $2::text::regnamespace
    OFFSET 0) r`
