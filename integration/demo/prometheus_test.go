//go:build unix

package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/daybook-go/daybook/integration/brokertest"
)

const prometheusConfig = `
global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [rules.yaml]
scrape_configs:
  - job_name: shop
    static_configs: [{targets: [%q, %q]}]
`

// prometheus is the address of a server.
type prometheus string

func startPrometheus(t *testing.T, rules ruleFile, api, worker *process) prometheus {
	program, dir, address := brokertest.Installed(t, "prometheus", installPrometheus), t.TempDir(), brokertest.FreeAddress(t)
	text, err := yaml.Marshal(rules)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "rules.yaml"), text, 0o600))
	config := filepath.Join(dir, "prometheus.yaml")
	check(t, os.WriteFile(config, fmt.Appendf(nil, prometheusConfig, api.address, worker.address), 0o600))
	brokertest.ServeCommand(t, dir, address, func() *exec.Cmd {
		return exec.Command(program, "--config.file", config, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address)
	}, func(context.Context, string) error { return prometheus(address).hasData("vector(1)") })
	return prometheus(address)
}

// hasData returns an error unless the query yields a number.
func (p prometheus) hasData(query string) error {
	client := http.Client{Timeout: timeout}
	response, err := client.PostForm("http://"+string(p)+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var body struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil {
		return fmt.Errorf("%s: %w", response.Status, err)
	}
	for _, sample := range body.Data.Result {
		if sample.Value[1] != "NaN" {
			return nil
		}
	}
	return fmt.Errorf("no data for %s %s", query, body.Error)
}

func (p prometheus) await(t *testing.T, query string) {
	t.Helper()
	eventually(t, func() error { return p.hasData(query) })
}

var (
	selectorPattern = regexp.MustCompile(`(daybook_\w+)(?:\{([^}]*)\})?`)
	matcherPattern  = regexp.MustCompile(`(\w+)[=!~]+"([^"]*)"`)
	groupingPattern = regexp.MustCompile(`\b(?:by|on|ignoring) \(([^)]*)\)`)
)

// awaitNames checks that the metrics and labels of an expression exist. A misspelled one would match nothing, silently.
func (p prometheus) awaitNames(t *testing.T, expr string) {
	t.Helper()
	var metrics []string
	for _, selector := range selectorPattern.FindAllStringSubmatch(groupingPattern.ReplaceAllString(expr, ""), -1) {
		metric := selector[1]
		metrics = append(metrics, metric)
		p.await(t, metric)
		for _, matcher := range matcherPattern.FindAllStringSubmatch(selector[2], -1) {
			switch label := matcher[1]; {
			case label == "error_type": // only failures have it, and the demo's appends may all succeed
				p.await(t, `{error_type!=""}`)
			case strings.HasSuffix(label, "_outcome"): // a value appears when it first occurs
				p.await(t, fmt.Sprintf(`%s{%s!=""}`, metric, label))
			default:
				for value := range strings.SplitSeq(matcher[2], "|") {
					p.await(t, fmt.Sprintf(`%s{%s=%q}`, metric, label, value))
				}
			}
		}
	}
	for _, grouping := range groupingPattern.FindAllStringSubmatch(expr, -1) {
		for label := range strings.SplitSeq(grouping[1], ", ") {
			p.await(t, fmt.Sprintf(`{__name__=~%q, %s!=""}`, strings.Join(metrics, "|"), label))
		}
	}
}

func dashboardQueries(t *testing.T, schema string) (queries []string) {
	type dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	variables := strings.NewReplacer("$job", "shop", "$schema", schema, "$__rate_interval", "5m")
	for _, panel := range decodeFile[dashboard](t, root+"/telemetry/dashboard.json", json.Unmarshal).Panels {
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return queries
}

// The rules fire at once here. TestAlertRules covers their waiting periods.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	api := startDemo(t, "-roles", "api")
	worker := api.join(t, "-roles", "workers", "-lease", "2s")
	rules := decodeFile[ruleFile](t, rulesFile, yaml.Unmarshal)
	p := startPrometheus(t, rules, api, worker)

	for _, query := range dashboardQueries(t, api.schema) {
		p.await(t, query)
		p.awaitNames(t, query)
	}
	for _, group := range rules.Groups {
		for _, rule := range group.Rules {
			p.awaitNames(t, rule.Expr)
		}
	}
	firing := func(alert, labels string) {
		t.Helper()
		p.await(t, fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing", %s}`, alert, labels))
	}
	firing("DaybookSagasStuck", `daybook_saga_type="checkout"`)
	firing("DaybookDeadLettersWaiting", `daybook_handler_name="invoices"`)
	p.await(t, `absent(ALERTS{alertname=~"Daybook(ProjectionDown|ConsumerDown|CollectorAbsent)"})`)

	check(t, worker.cmd.Process.Kill())
	firing("DaybookProjectionDown", `daybook_projection_name="orders"`)
	for _, kind := range []string{"saga", "relay", "dispatcher"} {
		firing("DaybookConsumerDown", fmt.Sprintf("daybook_consumer_kind=%q", kind))
	}
	p.await(t, "min(daybook_projection_lag_seconds) > 0 and min(daybook_consumer_lag_seconds) > 0")

	check(t, api.cmd.Process.Kill())
	firing("DaybookCollectorAbsent", `job="shop"`)
}
