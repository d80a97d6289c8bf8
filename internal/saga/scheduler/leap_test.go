package scheduler

import (
	"archive/zip"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Go's zone data computes future transitions from a rule. Most systems list them up to 2037 and use the rule after that.
func TestSlotsAcrossLeapYears(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	root, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	bundled, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer bundled.Close()
	for _, name := range []string{"Europe/Berlin", "America/New_York", "Australia/Sydney", "Pacific/Auckland", "Asia/Tokyo"} {
		data, err := fs.ReadFile(bundled, name)
		if err != nil {
			t.Fatal(err)
		}
		goZone, err := time.LoadLocationFromTZData(name, data)
		if err != nil {
			t.Fatal(err)
		}
		for expr, slot := range map[string]func(year, n int, zone *time.Location) time.Time{
			"30 2 * * *":   func(y, n int, z *time.Location) time.Time { return time.Date(y, 12, 27+n, 2, 30, 0, 0, z) },
			"0 */12 * * *": func(y, n int, z *time.Location) time.Time { return time.Date(y, 12, 29, 12*n, 0, 0, 0, z) },
			"0 9 1 7 *":    func(y, n int, z *time.Location) time.Time { return time.Date(y+n, 7, 1, 9, 0, 0, 0, z) },
		} {
			system := calendarOf(t, expr, name)
			for source, c := range map[string]calendar{"system": system, "Go": {system.cron, goZone}} {
				for year := 2024; year <= 2100; year += 4 {
					for n := range 8 {
						after, want := slot(year, n, c.zone), slot(year, n+1, c.zone)
						if got, err := c.next(after); err != nil || !got.Equal(want) {
							t.Fatalf("%q in %s (%s data) after %s: got %s, %v, want %s", expr, name, source, after, got, err, want)
						}
					}
				}
			}
		}
	}
}
