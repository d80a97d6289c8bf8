package docs

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var runbookURL = regexp.MustCompile(`runbook_url: https://github.com/daybook-go/daybook/blob/main/(\S+)#(\S+)`)

func TestEveryAlertLinksToItsRunbook(t *testing.T) {
	t.Parallel()
	rules := strings.Split(read(t, "telemetry/alerts.yaml"), "- alert: ")[1:]
	if len(rules) == 0 {
		t.Fatal("no alert was found")
	}
	for _, rule := range rules {
		alert, _, _ := strings.Cut(rule, "\n")
		link := runbookURL.FindStringSubmatch(rule)
		if link == nil {
			t.Errorf("%s has no runbook_url with an anchor in this repository", alert)
			continue
		}
		if !slices.ContainsFunc(strings.Split(read(t, link[1]), "\n## "), func(section string) bool {
			title, body, _ := strings.Cut(section, "\n")
			return slug(title) == link[2] && strings.Contains(body, "`"+alert+"`")
		}) {
			t.Errorf("%s has no section #%s that names %s", link[1], link[2], alert)
		}
	}
}
