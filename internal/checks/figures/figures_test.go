package figures

import (
	"runtime"
	"strings"
	"testing"
)

func sampleReport() Report {
	known := Machine{Processor: "Chip", Cores: 4, System: "linux/arm64", PostgreSQL: "18.1", Go: "1.26.0"}
	return Report{
		{Group: "peers", Entry: "load", Name: "load", Against: "pgx", Measured: 0.722, Rounds: []float64{0.8, 0.6, 0.722}, Bound: 0.9, AtLeast: true, Machine: known},
		{Group: "peers", Entry: "load", Name: "load", Against: "goes", Measured: 5.772, Rounds: []float64{5.772, 12.34, 4}, Unit: "×", Bound: 1, AtLeast: true, OK: true, Machine: known},
		{Group: "read", Name: "heap", Measured: 2342.6, Rounds: []float64{2342.6}, Unit: " MiB", AtLeast: true, OK: true},
	}
}

func marked(comment, table string) string {
	return "Before\n<!-- figures" + comment + "\n-->\n" + table + "\n<!-- end figures -->\nAfter\n"
}

func TestRenderReplacesOnlyTheTable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ comment, want string }{
		"each peer has its own value": {"\npeers/load | load @ goes\npeers/load | load @ pgx | Load rate", `
| Measurement | Baseline | Median | Range |
|---|---|---|---|
| Load | goes | 5.77 | 4.00–12.3 |
| Load rate | pgx | 0.72 | 0.60–0.80 |

- Machine: Chip, 4-core, linux/arm64, PostgreSQL 18.1, Go 1.26.0
- Command: ` + "`make figures ONLY=peers/load`\n"},
		"misses, others and two machines": {" with bounds\nmissed\nread | heap\nothers", strings.ReplaceAll(`
| Entry | Measurement | Baseline | Median | Range | Bound | Machine |
|---|---|---|---|---|---|---|
| 'peers/load' | Load | pgx | 0.72 | 0.60–0.80 | ≥ 0.9, **missed** | 1 |
| 'read' | Heap | none | 2,343 MiB | one run | none | 2 |
| 'peers/load' | Load | pgx | 0.72 | 0.60–0.80 | ≥ 0.9, **missed** | 1 |
| 'peers/load' | Load | goes | 5.77 | 4.00–12.3 | ≥ 1, met | 1 |

- Machine 1: Chip, 4-core, linux/arm64, PostgreSQL 18.1, Go 1.26.0
- Machine 2: not recorded
`, "'", "`")},
	} {
		got, err := sampleReport().Render(marked(c.comment, "| Load | pgx | 5.77 |"))
		if want := marked(c.comment, c.want); err != nil || got != want {
			t.Errorf("%s: error %v, got:\n%s\nwant:\n%s", name, err, got, want)
		}
	}
}

func TestRenderRefusesUnclearTables(t *testing.T) {
	t.Parallel()
	heap := marked("\nread | heap", "")
	for _, c := range []struct{ page, want string }{
		{marked("\nread | stack", ""), "no such figure"},
		{marked("\npeers/load | heap", ""), "no such figure"},
		{marked("\npeers/load | load @ River", ""), "no such figure"},
		{marked("\npeers/load | load", ""), "several figures match"},
		{marked(" with colours\nread | heap", ""), "unknown option"},
		{heap + heap, "already shows"},
		{"<!-- figures\nmissed\n-->\nProse\n" + heap, "not closed"},
		{"<!-- figures\nmissed\n<!-- end figures -->\n", "not closed"},
	} {
		if _, err := sampleReport().Render(c.page); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got the error %v, want %q", c.page, err, c.want)
		}
	}
}

func TestMachineSaysWhatItKnows(t *testing.T) {
	t.Parallel()
	if m := ThisMachine("15.18"); m.PostgreSQL != "15.18" || m.Cores != runtime.NumCPU() || m.Go == "" || m.System == "" {
		t.Errorf("got %#v", m)
	}
	for cpuinfo, processor := range map[string]string{
		"model\t: 85\nmodel name\t: Chip @ 2GHz\n": "Chip @ 2GHz",
		"processor\t: 0\n":                         "processor not recorded",
	} {
		got := Machine{Processor: modelName(cpuinfo), Go: "1.26.0"}.String()
		if want := processor + ", cores not recorded, system not recorded, PostgreSQL not recorded, Go 1.26.0"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
