package procedures

import (
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func TestRestoreADump(t *testing.T) {
	t.Parallel()
	from := newSite(t, pgserver.Options{})
	to := newSite(t, pgserver.Options{Binaries: postgres18(t)})
	from.install()
	from.serve("before", 1)

	script := codeBlocks(t, "backup.md", "Restore a dump", 1)[0]
	to.shell(strings.NewReplacer("postgres://owner@old/shop", `"$OLD"`, "postgres://owner@new/shop", `"$NEW"`).Replace(script),
		"OLD="+from.url("owner"), "NEW="+to.url("owner"))
	to.serve("after", 2)
	to.wantOldSetupToStayBehind()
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
