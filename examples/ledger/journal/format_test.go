package journal

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// sheet returns a semicolon-separated journal. Each value fills the pattern of one entry.
func sheet(pattern string, values ...string) string {
	text := strings.ReplaceAll(header, ",", ";")
	for i, value := range values {
		text += fmt.Sprintf("%d;"+pattern+"\n", i, value)
	}
	return text
}

func dates(values ...string) string   { return sheet("%s;x;a;0;EUR", values...) }
func amounts(values ...string) string { return sheet("2025-01-01;x;a;%s", values...) }

func TestDateSpellings(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		dates("2025/2/3"), dates("20250203"), dates("03.02.2025"), dates("3-FEB-2025"), dates("February 3, 2025"),
		dates(" 2025-02-03 00:00:00"), dates("3/2/2025", "13/2/2025"), dates("2/3/2025", "2/13/2025"),
	} {
		if got, err := collect(strings.NewReader(text)); err != nil || got[0].Date != (Date{2025, 2, 3}) {
			t.Errorf("%q: got %+v, %v; want 2025-02-03", text, got, err)
		}
	}
}

func TestDecimalMarkFollowsTheFile(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		amounts("1,250;KWD", "0,5;KWD", "0.5;USD"),
		amounts("1,250;KWD", "0,5;EUR"),
		header + "1,2025-01-01,x,a,1.250,KWD",
		strings.TrimSpace(header) + ",posting-comment\n" + `"1","2025-01-01","x","a","1,250","KWD",""`,
	} {
		if got, err := collect(strings.NewReader(text)); err != nil || got[0].Postings[0].Amount.String() != "1.250" {
			t.Errorf("%q: got %+v, %v; want 1.250", text, got, err)
		}
	}
}

func TestAmbiguousValuesAreRefused(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		dates("3/2/2025", "2025-02-13"),
		dates("3/2/2025", "13/2/2025", "2/13/2025"),
		dates("3.2.2025", "2.13.2025"),
		amounts("1.250;EUR"),
		amounts("1.250;EUR", "0,5;EUR"),
		amounts("1,250;JPY", "0.5;USD"),
		strings.TrimSpace(header) + ",posting-comment\n" + `1,2025-01-01,x,a,"1,250",JPY,`,
	} {
		if got, err := collect(strings.NewReader(text)); len(got) > 0 || !errors.Is(err, ErrSyntax) || !strings.Contains(err.Error(), "ambiguous") {
			t.Errorf("%q: got %+v, %v; want a syntax error about ambiguity", text, got, err)
		}
	}
}

// The expected dates follow "hledger register" of version 1.25.
func TestPostingDates(t *testing.T) {
	t.Parallel()
	for want, comments := range map[Date][]string{
		{2025, 2, 3}: {
			"date:2/3", "[2025/2/3]", "[2/3=3/9]", "foo:bar, date: 2025.2.3, x:y", "hello\ncleared date:2/3 ok",
			"[1] [2/3] date:2/10", "note: [2/3]", "a : date:2/3", "a:b,date:2/3",
		},
		{}: {"", "[=3/9]", "date2:3/9", "update:2/6", "note: date:2/7", "due-date:2/11", "x,date:2/13", "Date:2/15"},
	} {
		for _, comment := range comments {
			if got, ok := postingDate(comment, 2025); !ok || got != want {
				t.Errorf("%q: got %v, %v; want %v", comment, got, ok, want)
			}
		}
	}
}

func TestKindsAndCommoditySpellings(t *testing.T) {
	t.Parallel()
	for postings, want := range map[string]string{
		"(a) 5 EUR":                       "",
		"a 1 GBP,b -100 GBp":              "",
		"a 5 EUR,[b] -5 EUR":              RuleZeroSum,
		"[a] 5 EUR,[b] -4 EUR":            RuleZeroSum,
		"a 5 EUR,b -4 EUR,(c) 1 h":        RuleZeroSum,
		"() 5 EUR":                        RuleAccount,
		"a 5 eur,b -5 EUR":                RuleCommodity,
		"a 50 EUR\u00a0,b -5 EUR":         RuleCommodity,
		"a 5 K\u010d,b -5 Kc\u030c,c 0 h": RuleCommodity,
	} {
		e := entry(strings.Split(postings, ",")...)
		for i, p := range e.Postings {
			e.Postings[i].Account, e.Postings[i].Kind = cutBrackets(p.Account)
		}
		rule := new(RuleError)
		if err := Check(e); errors.As(err, &rule) != (want != "") || rule.Rule != want {
			t.Errorf("%s: got %v, want rule %q", postings, err, want)
		}
	}
}
