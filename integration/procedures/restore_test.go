package procedures

import (
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func TestRestoreADump(t *testing.T) {
	t.Parallel()
	from := newSite(t, pgserver.Options{})
	to := newSite(t, pgserver.Options{Binaries: postgres18(t)})
	from.install()
	from.serve("before", 1)

	script := codeBlocks(t, "postgresql.md", "By dump and restore", 1)[0]
	to.shell(strings.NewReplacer("postgres://owner@old/shop", `"$OLD"`, "postgres://owner@new/shop", `"$NEW"`).Replace(script),
		"OLD="+from.url("owner"), "NEW="+to.url("owner"))
	to.serve("after", 2)
	to.wantOldSetupToStayBehind()
}

func TestRestoreABackupAndRepeatItsDeletions(t *testing.T) {
	t.Parallel()
	from, to := newSite(t, pgserver.Options{}), newSite(t, pgserver.Options{})
	urls := strings.NewReplacer("postgres://owner@db/shop", `"$OLD"`, "postgres://owner@new/shop", `"$NEW"`)
	env := []string{"OLD=" + from.url("owner"), "NEW=" + to.url("owner"), "DAYBOOK_DATABASE_URL=" + to.url("app"), "FILES=" + t.TempDir()}
	follow := func(heading string) {
		to.shell(`cd "$FILES"; `+urls.Replace(codeBlocks(t, "backup.md", heading, 1)[0]), env...)
	}
	from.install()
	app, stop := from.run("owner", 1)
	from.place(app, "kept")
	from.place(app, "doomed")
	livetest.Check(t, apptest.WaitIdle(t, app))
	follow("Take a backup")

	from.place(app, "lost")
	_, err := app.DeleteStream(daybook.WithTenant(t.Context(), "acme"), apptest.OrderType.Stream("doomed"), "support", "ticket 7")
	livetest.Check(t, err)
	follow("Keep two files apart")
	stop()

	follow("Restore a dump")
	_, stop = to.run("owner", 1)
	livetest.Until(t, to.admin, "the deletion is repeated", "SELECT count(completed_at) = 1 FROM daybook.erasures")
	follow("Return to service")
	stop()
	to.serve("after", 2)
}

func TestUpgradeByPgUpgrade(t *testing.T) {
	t.Parallel()
	from := newSite(t, pgserver.Options{})
	from.install()
	from.serve("before", 1)

	upgraded, err := from.server.Upgrade(t.Context(), postgres18(t))
	livetest.Check(t, err)
	to := siteOn(t, upgraded)
	for _, command := range regexp.MustCompile("`(daybook .*?)`").FindAllStringSubmatch(section(t, "postgresql.md", "By pg_upgrade"), -1) {
		to.shell(command[1], "DAYBOOK_DATABASE_URL="+to.url("owner"))
	}
	to.serve("after", 2)
	to.wantOldSetupToStayBehind()
}
