package console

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

	"search":  {page: searchPage},
	"streams": {section: "streams", page: streamsPage},
	"stream":  {section: "streams", page: streamPage},
	"trace":   {section: "streams", page: tracePage},

	"projections":         {section: "projections", page: projectionsPage},
	"projection":          {section: "projections", page: projectionPage},
	"projection-pause":    {section: "projections", action: projectionAction("pause")},
	"projection-resume":   {section: "projections", action: projectionAction("resume")},
	"projection-rebuild":  {section: "projections", action: projectionAction("rebuild")},
	"projection-verify":   {section: "projections", action: projectionAction("verify")},
	"projection-switch":   {section: "projections", action: projectionAction("switch")},
	"projection-rollback": {section: "projections", action: projectionAction("rollback")},
	"projection-cancel":   {section: "projections", action: projectionAction("cancel")},

	"sagas":       {section: "sagas", page: sagasPage},
	"saga":        {section: "sagas", page: sagaPage},
	"saga-retry":  {section: "sagas", action: sagaAction("retry")},
	"saga-cancel": {section: "sagas", action: sagaAction("cancel")},
	"saga-pause":  {section: "sagas", action: sagaAction("pause")},
	"saga-resume": {section: "sagas", action: sagaAction("resume")},

	"deadletters":        {section: "deadletters", page: deadLettersPage},
	"deadletter":         {section: "deadletters", page: deadLetterPage},
	"deadletter-redrive": {section: "deadletters", action: redriveDeadLetters},
	"deadletter-discard": {section: "deadletters", action: discardDeadLetters},

	"findings": {section: "findings", page: findingsPage},
	"activity": {section: "activity", page: activityPage},
}

// section is an entry of the sidebar.
type section struct{ Route, Label, Icon string }

var sections = []section{
	{"", "Overview", "overview"},
	{"streams", "Streams", "streams"},
	{"projections", "Projections", "projections"},
	{"sagas", "Sagas", "sagas"},
	{"deadletters", "Dead letters", "deadletters"},
	{"schedules", "Schedules", "schedules"},
	{"findings", "Findings", "alert"},
	{"activity", "Activity", "activity"},
}
