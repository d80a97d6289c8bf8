package figures

import (
	"encoding/json"
	"fmt"
	"os"
	"path"
)

// Figure is one result of a benchmark's latest run.
type Figure struct {
	Group string `json:"group"`
	Entry string `json:"entry,omitempty"`
	Name  string `json:"name"`
	// Measured is the median of Rounds.
	Measured float64   `json:"measured"`
	Rounds   []float64 `json:"rounds"`
	Unit     string    `json:"unit"`
	// Bound is the lowest acceptable value if AtLeast is set, and otherwise the highest. A figure without a target has a
	// lowest value of 0.
	Bound   float64 `json:"bound"`
	AtLeast bool    `json:"at_least"`
	OK      bool    `json:"ok"`
	// Against names the baseline of a ratio. It is empty for an absolute value.
	Against string  `json:"against"`
	Machine Machine `json:"machine,omitzero"`
}

// Path returns the name that selects the figure's entry in `make figures`.
func (f Figure) Path() string { return path.Join(f.Group, f.Entry) }

func (f Figure) hasBound() bool { return !f.AtLeast || f.Bound != 0 }

func (f Figure) sign() string {
	if f.AtLeast {
		return "≥"
	}
	return "≤"
}

// String returns the line that a run prints.
func (f Figure) String() string {
	verdict := "ok"
	if !f.OK {
		verdict = "short"
	}
	target := "no target"
	if f.hasBound() {
		target = fmt.Sprintf("%s %.2f%s  %-5s", f.sign(), f.Bound, f.Unit, verdict)
	}
	line := fmt.Sprintf("%-58s %9.2f%s  %s  %.2f", f.Group+": "+f.Name, f.Measured, f.Unit, target, f.Rounds)
	if f.Against == "" {
		return line
	}
	return line + "  against " + f.Against
}

// Report is the content of figures.json.
type Report []Figure

// Load reads a report.
func Load(file string) (Report, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var report Report
	if err := json.Unmarshal(data, &report); err != nil {
		return nil, fmt.Errorf("figures: read %s: %w", file, err)
	}
	return report, nil
}

// Save replaces the file atomically, so that an interrupted run keeps the earlier results.
func (r Report) Save(file string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}
