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

	"search":  {page: searchPage},
	"streams": {section: "streams", page: streamsPage},
	"stream":  {section: "streams", page: streamPage},
	"trace":   {section: "streams", page: tracePage},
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
	{"activity", "Activity", "activity"},
}
