package mirror_test

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// asReader returns the shop as a new role sees it that has the manual's grants of a reader.
func (s *shop) asReader() (_ *shop, role string) {
	role = pgsql.Quote("reader " + rand.Text())
	admin := pgtest.Superuser(s, s.pool)
	livetest.Exec(s, admin, "CREATE ROLE "+role)
	s.Cleanup(func() { livetest.Exec(s, admin, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	livetest.Exec(s, admin, "GRANT USAGE ON SCHEMA daybook, readmodels TO "+role+"; GRANT SELECT ON ALL TABLES IN SCHEMA readmodels TO "+role)
	for _, table := range schema.Tables() {
		if table.Reader != "" && (s.cfg.Tenants || table.Name != "tenants") {
			livetest.Exec(s, admin, fmt.Sprintf("GRANT %s ON daybook.%s TO %s", table.Reader, table.Name, role))
		}
	}
	cfg := admin.Config()
	cfg.ConnConfig.RuntimeParams["role"] = role[1 : len(role)-1]
	reader := *s
	reader.pool = livetest.Connect(s, cfg)
	return &reader, role
}

func TestReaderWaitsWithoutSeeingKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tenant := range []string{"", "acme"} {
		t.Run("tenant="+tenant, func(t *testing.T) {
			s := newShop(t)
			s.cfg.Tenants = tenant != ""
			m := s.start(books(1))
			if tenant != "" {
				s.check(s.app.Tenants().Add(s.ctx, tenant))
				s = s.of(tenant)
			}
			reader, role := s.asReader()
			s.index.Fail(errDown)
			token := s.write("a", "Tides")
			s.problem(errDown.Error())
			reader.wantStale(m, token)
			reader.of("").wantStale(m, token)
			s.index.Fail(nil)
			s.check(m.WaitFor(s.ctx, reader.pool, token))
			s.wantEqual(books(1), 1)

			_, err := reader.pool.Exec(s.ctx, "SELECT key FROM daybook.mirror_marks")
			apptest.WantError(t, err, "permission denied")
			livetest.Exec(t, s.pool, "REVOKE ALL ON daybook.mirror_marks FROM "+role)
			apptest.WantError(t, m.WaitFor(s.ctx, reader.pool, token), "mirror_marks", "the grants of a reader")
		})
	}
}
