package archtest

import (
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

// The limits keep knowledge of the stored model in few places. Run the test with -v to see the figures.
func TestStoredModelStaysAtHome(t *testing.T) {
	t.Parallel()
	texts := readSources(t).texts(t)
	store := parseSchema(texts)
	eventFiles := map[string]bool{}
	consumerPackages := map[string]bool{}
	for file, all := range texts {
		isProgram := within(file, "bench") || within(file, "integration") || within(file, "examples")
		if path.Ext(file) != ".go" || isProgram || within(file, "internal/pg/schema") {
			continue
		}
		ownsLog := within(file, "eventstore/postgres") || within(file, "internal/pg")
		for _, a := range store.accesses(strings.Join(all, ";")) {
			switch {
			case a.via != "":
			case a.table == "events" && !ownsLog:
				eventFiles[file] = true
			case a.table == "consumers":
				consumerPackages[path.Dir(file)] = true
			}
		}
	}
	var reads []string
	for pkg, rule := range tableRules {
		for table := range strings.FieldsSeq(rule.reads) {
			reads = append(reads, pkg+":"+table)
		}
	}

	for _, c := range []struct {
		what   string
		found  []string
		limit  int
		remedy string
	}{
		{"files outside the store query events", slices.Collect(maps.Keys(eventFiles)), 8, "ask internal/pg/eventlog"},
		{"packages query consumers", slices.Collect(maps.Keys(consumerPackages)), 10, "ask internal/ops/progress or internal/worker/registry"},
		{"reads of another owner's table are permitted", reads, 180, "ask the owner"},
	} {
		t.Logf("%d %s", len(c.found), c.what)
		if len(c.found) == 0 || len(c.found) > c.limit {
			slices.Sort(c.found)
			t.Errorf("%d %s, want 1 to %d: %s: %v", len(c.found), c.what, c.limit, c.remedy, c.found)
		}
	}
}
