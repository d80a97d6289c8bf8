//go:build unix

package drill

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const (
	// replayFor exceeds the longest waiting period of a rule.
	replayFor = 17 * time.Minute
	// evaluationInterval is how often the rules are evaluated.
	evaluationInterval = 15 * time.Second
)

// scrape maps each series of Daybook's gauges to its value.
type scrape map[string]string

func (s *site) scrape() scrape {
	s.t.Helper()
	body, err := s.front.request(http.MethodGet, "/metrics")
	livetest.Check(s.t, err)
	gauges, isGauge := scrape{}, false
	for line := range strings.Lines(string(body)) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") {
			isGauge = strings.HasPrefix(line, "# TYPE daybook_") && strings.HasSuffix(line, " gauge")
		} else if i := strings.LastIndex(line, " "); isGauge {
			gauges[strings.Replace(line[:i], "{", `{job="shop",`, 1)] = line[i+1:]
		}
	}
	return gauges
}

// expectAlert returns an error unless the alert fires.
func (s *site) expectAlert(alert string, scrapes []scrape) error {
	query := fmt.Sprintf(`count(ALERTS{alertname=%q, alertstate="firing"}) > bool 0`, alert)
	return s.replay(scrapes, evaluationInterval, query, []any{map[string]any{"labels": "{}", "value": 1}})
}

// expectNoAlert returns an error if any alert fires at any time.
func (s *site) expectNoAlert(interval time.Duration, scrapes ...scrape) error {
	return s.replay(scrapes, interval, `max_over_time(ALERTS{alertstate="firing"}[1h])`, nil)
}

// replay passes the scrapes to the unchanged alert rules, in a loop that lasts for replayFor of simulated time. A gauge
// that flaps or vanishes therefore restarts the waiting period of its alert, as it would in Prometheus. At the end,
// query must return want.
func (s *site) replay(scrapes []scrape, interval time.Duration, query string, want []any) error {
	s.t.Helper()
	rules, err := filepath.Abs(root + "/telemetry/alerts.yaml")
	livetest.Check(s.t, err)
	type object = map[string]any
	var input []object
	seen := map[string]bool{}
	for _, one := range scrapes {
		for series := range one {
			if seen[series] {
				continue
			}
			seen[series] = true
			values := make([]string, replayFor/interval+1)
			for i := range values {
				if values[i] = scrapes[i%len(scrapes)][series]; values[i] == "" {
					values[i] = "stale"
				}
			}
			input = append(input, object{"series": series, "values": strings.Join(values, " ")})
		}
	}
	text, err := yaml.Marshal(object{
		"rule_files": []string{rules}, "evaluation_interval": evaluationInterval.String(),
		"tests": []object{{
			"interval": interval.String(), "input_series": input,
			"promql_expr_test": []object{{"expr": query, "eval_time": replayFor.String(), "exp_samples": want}},
		}},
	})
	livetest.Check(s.t, err)
	path := filepath.Join(s.shop.Dir, "replay.yaml")
	livetest.Check(s.t, os.WriteFile(path, text, 0o600))
	if out, err := exec.CommandContext(s.t.Context(), s.promtool, "test", "rules", path).CombinedOutput(); err != nil {
		return fmt.Errorf("promtool: %w\n%s", err, out)
	}
	return nil
}
