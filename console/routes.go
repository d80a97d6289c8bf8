package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
)

// route is a page or an action.
type route struct {
	section string // the route that is marked in the sidebar
	page    pageFunc
	action  actionFunc
}

// routes are single path segments, so that one relative link works from every page and under every prefix.
var routes = map[string]route{
	"": {page: overviewPage},

	"schedules": {section: "schedules", page: schedulesPage},
	"schedule":  {section: "schedules", page: schedulePage},

	"schedule-run":    {section: "schedules", action: scheduleAction(scheduleadmin.Start)},
	"schedule-pause":  {section: "schedules", action: scheduleAction(scheduleadmin.Pause)},
	"schedule-resume": {section: "schedules", action: scheduleAction(scheduleadmin.Resume)},
	"schedule-remove": {section: "schedules", action: scheduleAction(scheduleadmin.Remove)},

	"search":  {page: withTenants(searchPage)},
	"streams": {section: "streams", page: withTenants(streamsPage)},
	"stream":  {section: "streams", page: streamPage},
	"trace":   {section: "streams", page: withTenants(tracePage)},

	"events":      {section: "events", page: withTenants(eventsPage)},
	"event-types": {section: "events", page: eventTypesPage},

	"projections":         {section: "projections", page: projectionsPage},
	"projection":          {section: "projections", page: projectionPage},
	"projection-pause":    {section: "projections", action: projectionAction("pause")},
	"projection-resume":   {section: "projections", action: projectionAction("resume")},
	"projection-rebuild":  {section: "projections", action: projectionAction("rebuild")},
	"projection-verify":   {section: "projections", action: projectionAction("verify")},
	"projection-switch":   {section: "projections", action: projectionAction("switch")},
	"projection-rollback": {section: "projections", action: projectionAction("rollback")},
	"projection-cancel":   {section: "projections", action: projectionAction("cancel")},

	"mirrors":       {section: "mirrors", page: mirrorsPage},
	"mirror":        {section: "mirrors", page: withTenants(mirrorPage)},
	"mirror-resend": {section: "mirrors", action: resendMirror},

	"sagas":       {section: "sagas", page: withTenants(sagasPage)},
	"saga":        {section: "sagas", page: sagaPage},
	"saga-retry":  {section: "sagas", action: sagaAction("retry")},
	"saga-answer": {section: "sagas", action: sagaAction("answer")},
	"saga-mark":   {section: "sagas", action: sagaAction("mark")},
	"saga-cancel": {section: "sagas", action: sagaAction("cancel")},
	"saga-pause":  {section: "sagas", action: sagaAction("pause")},
	"saga-resume": {section: "sagas", action: sagaAction("resume")},

	"deadletters":        {section: "deadletters", page: withTenants(deadLettersPage)},
	"deadletter":         {section: "deadletters", page: deadLetterPage},
	"deadletter-redrive": {section: "deadletters", action: redriveDeadLetters},
	"deadletter-discard": {section: "deadletters", action: discardDeadLetters},

	"commands":       {section: "commands", page: withTenants(commandsPage)},
	"command":        {section: "commands", page: commandPage},
	"command-retry":  {section: "commands", action: commandAction("retry")},
	"command-cancel": {section: "commands", action: commandAction("cancel")},

	"commands-retry":  {section: "commands", action: selectionAction("retry")},
	"commands-cancel": {section: "commands", action: selectionAction("cancel")},
	"command-types":   {section: "commands", page: withTenants(commandTypesPage)},
	"command-pause":   {section: "commands", action: commandTypeAction("pause")},
	"command-resume":  {section: "commands", action: commandTypeAction("resume")},

	"tenants":  {section: "tenants", page: tenantsPage},
	"results":  {section: "results", page: resultsPage},
	"workers":  {section: "workers", page: workersPage},
	"findings": {section: "findings", page: findingsPage},
	"activity": {section: "activity", page: activityPage},
}

// section is an entry of the sidebar.
type section struct{ Route, Label, Icon string }

var tenantsSection = section{"tenants", "Tenants", "tenants"}

var sections = []section{
	{"", "Overview", "overview"},
	{"streams", "Streams", "streams"},
	{"events", "Events", "events"},
	{"commands", "Commands", "commands"},
	{"projections", "Projections", "projections"},
	{"mirrors", "Mirrors", "mirrors"},
	{"sagas", "Sagas", "sagas"},
	{"deadletters", "Dead letters", "deadletters"},
	{"schedules", "Schedules", "schedules"},
	tenantsSection,
	{"results", "Results", "results"},
	{"workers", "Workers", "workers"},
	{"findings", "Findings", "alert"},
	{"activity", "Activity", "activity"},
}

// Address links to the section, and keeps the tenant filter if the section has one.
func (s section) Address(tenant string) string {
	switch s.Route {
	case "streams", "events", "commands", "sagas", "deadletters":
		return link(s.Route, "tenant", tenant)
	}
	return link(s.Route)
}

const maxQueryBytes = 16 << 10

// request is the input of a page or an action.
type request struct {
	console *Console
	http    *http.Request
	name    string // of the route
	query   url.Values
	user    User

	schema string
	pool   *pgxpool.Pool // use only one connection at a time

	development bool   // the database is for development
	hasTenants  bool   // set by withTenants
	notice      string // names a part that the page leaves out
}

// checkQuery rejects parameters that PostgreSQL cannot accept, and those that [url.URL.Query] would silently drop.
func checkQuery(raw string) error {
	if len(raw) > maxQueryBytes {
		return badRequest("The address has more than %s bytes of parameters. Use a shorter search text.", number(maxQueryBytes))
	}
	query, err := url.ParseQuery(raw)
	if err != nil {
		return badRequest("The address is malformed: %v. Use the search box, which escapes special characters.", err)
	}
	for name := range query {
		if value := query.Get(name); !safetext.Valid(value) {
			return badRequest("Parameter %q is %q. Use UTF-8 text without NUL bytes.", name, value)
		}
	}
	return nil
}

func (r *request) param(name string) string { return r.query.Get(name) }

// intParam returns a non-negative parameter, or 0 if it is absent.
func (r *request) intParam(name string) (int, error) {
	n, err := strconv.Atoi(cmp.Or(strings.TrimSpace(r.param(name)), "0"))
	if err != nil || n < 0 {
		return 0, badRequest("Parameter %q is %q. Use a whole number, 0 or greater.", name, r.param(name))
	}
	return n, nil
}

// addressWith returns the request's address with some parameters replaced. An empty value removes its parameter.
func (r *request) addressWith(pairs ...any) string {
	return address(r.name, maps.Clone(r.query), pairs)
}

// link returns the relative address of a route. It takes parameters as names and values, and omits empty values.
func link(route string, pairs ...any) string { return address(route, url.Values{}, pairs) }

func address(route string, query url.Values, pairs []any) string {
	for i := 0; i < len(pairs); i += 2 {
		if name, value := fmt.Sprint(pairs[i]), fmt.Sprint(pairs[i+1]); value == "" {
			query.Del(name)
		} else {
			query.Set(name, value)
		}
	}
	return strings.TrimSuffix(cmp.Or(route, "./")+"?"+query.Encode(), "?")
}

// pager holds the links below a list. Each is empty where it does not apply.
type pager struct{ First, Next string }

// pager returns the links of a list whose cursor is in param. next is empty on the last page.
func (r *request) pager(param, next string) pager {
	var p pager
	if r.param(param) != "" {
		p.First = r.addressWith(param, "")
	}
	if next != "" {
		p.Next = r.addressWith(param, next)
	}
	return p
}
