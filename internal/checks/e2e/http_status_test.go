package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	projectionadmin "github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// errorsByStatus returns every exported error, grouped by its HTTP status and keyed by its directory and name.
func errorsByStatus() map[int]map[string]error {
	cause := errors.New("cause")
	return map[int]map[string]error{
		204: {
			"aggregate.ErrDuplicate": aggregate.ErrDuplicate, "aggregate/bus.ErrDuplicate": bus.ErrDuplicate,
			"aggregate/bus.DuplicateError": &bus.DuplicateError{},
		},
		400: {
			"outbox.HeaderError":      &outbox.HeaderError{},
			"eventstore.ErrInvalid":   eventstore.ErrInvalid,
			"eventstore.InvalidError": &eventstore.InvalidError{Field: "stream id"},
		},
		401: {"aggregate/commandhttp.ErrUnauthenticated": commandhttp.ErrUnauthenticated},
		403: {
			"aggregate/bus.ErrForbidden":    bus.ErrForbidden,
			"aggregate/bus.ForbiddenError":  &bus.ForbiddenError{},
			"eventstore.ErrNoTenant":        eventstore.ErrNoTenant,
			"eventstore.ErrTenantSuspended": eventstore.ErrTenantSuspended,
			"eventstore.ErrUnknownTenant":   eventstore.ErrUnknownTenant,
		},
		404: {
			"aggregate/bus.ErrNoOperation":   bus.ErrNoOperation,
			"aggregate/bus.NoOperationError": &bus.NoOperationError{},
			"daybook.ErrNoInstance":          daybook.ErrNoInstance,
			"eventstore.ErrStreamNotFound":   eventstore.ErrStreamNotFound,
			"outbox/deadletter.ErrNotFound":  deadletter.ErrNotFound,
			"projection.ErrNotFound":         projection.ErrNotFound,
			"saga/admin.ErrNoInstance":       sagaadmin.ErrNoInstance,
			"saga/admin.ErrNoPlan":           sagaadmin.ErrNoPlan,
			"saga/admin.NoInstanceError":     &sagaadmin.NoInstanceError{},
		},
		409: {
			"aggregate.ErrExists":        aggregate.ErrExists,
			"aggregate.ExistsError":      &aggregate.ExistsError{},
			"eventstore.ClosedError":     &eventstore.ClosedError{},
			"eventstore.ErrInProgress":   eventstore.ErrInProgress,
			"eventstore.ErrStreamClosed": eventstore.ErrStreamClosed,
			"eventstore.ErrTaken":        eventstore.ErrTaken,
			"eventstore.TakenError":      &eventstore.TakenError{},
			"eventstore.InProgressError": &eventstore.InProgressError{},
		},
		410: {"eventstore.ErrStreamDeleted": eventstore.ErrStreamDeleted},
		412: {"aggregate.ErrVersion": aggregate.ErrVersion, "aggregate.VersionError": &aggregate.VersionError{}},
		422: {
			"aggregate.ErrRefused":              aggregate.ErrRefused,
			"aggregate.RefusedError":            &aggregate.RefusedError{},
			"aggregate/bus.ErrInvalidCommand":   bus.ErrInvalidCommand,
			"aggregate/bus.InvalidCommandError": &bus.InvalidCommandError{Err: cause},
			"aggregate/commandhttp.Problem":     &commandhttp.Problem{},
			"eventstore.ErrReusedID":            eventstore.ErrReusedID,
			"eventstore.ErrReusedKey":           eventstore.ErrReusedKey,
			"eventstore.ReusedKeyError":         &eventstore.ReusedKeyError{},
			"eventstore/privacy.ErrForgotten":   privacy.ErrForgotten,
			"outbox/deadletter.ErrRefused":      deadletter.ErrRefused,
			"outbox/deadletter.RefusedError":    &deadletter.RefusedError{},
			"outbox/inbox.ErrNoGap":             inbox.ErrNoGap,
			"projection/admin.ErrRefused":       projectionadmin.ErrRefused,
			"saga.ActionError":                  &saga.ActionError{},
			"saga/admin.ErrOperatorRefused":     sagaadmin.ErrOperatorRefused,
			"saga/admin.OperatorError":          &sagaadmin.OperatorError{},
		},
		500: { // mistakes in the program or its deployment, damaged data, and errors that only workers return
			"daybook.ErrFinding":                daybook.ErrFinding,
			"daybook.ErrIncompatibleChange":     daybook.ErrIncompatibleChange,
			"daybook.ErrRehearsal":              daybook.ErrRehearsal,
			"aggregate.ErrMisuse":               aggregate.ErrMisuse,
			"aggregate/bus.ErrKeyUnused":        bus.ErrKeyUnused,
			"aggregate/bus.ErrUnknownCommand":   bus.ErrUnknownCommand,
			"aggregate/bus.KeyUnusedError":      &bus.KeyUnusedError{},
			"aggregate/bus.PanicError":          &bus.PanicError{},
			"aggregate/bus.UnknownCommandError": &bus.UnknownCommandError{},
			"eventstore.DecodeError":            &eventstore.DecodeError{Err: cause},
			"eventstore.ErrUnknownType":         eventstore.ErrUnknownType,
			"eventstore.UnknownTypeError":       &eventstore.UnknownTypeError{},
			"eventstore/postgres.ErrPooler":     postgres.ErrPooler,
			"eventstore/postgres.SchemaError":   &postgres.SchemaError{},
			"eventstore/privacy.ErrTampered":    privacy.ErrTampered,
			"outbox.ErrLost":                    outbox.ErrLost,
			"outbox.ErrSubscriberClosed":        outbox.ErrSubscriberClosed,
			"outbox.LostError":                  &outbox.LostError{},
			"outbox.NotInstalledError":          &outbox.NotInstalledError{},
			"outbox.PublishError":               &outbox.PublishError{Err: cause},
			"outbox.ShutdownError":              &outbox.ShutdownError{},
			"outbox/inbox.GapError":             &inbox.GapError{},
			"outbox/inbox.ShapeError":           &inbox.ShapeError{},
			"outbox/inbox.UnreadableError":      &inbox.UnreadableError{Err: cause},
			"projection.ErrInsideHandler":       projection.ErrInsideHandler,
			"projection.HandlerError":           &projection.HandlerError{Err: cause},
			"projection.NotInstalledError":      &projection.NotInstalledError{},
			"projection.ShapeError":             &projection.ShapeError{},
			"projection.ShutdownError":          &projection.ShutdownError{},
			"saga.DefinitionError":              &saga.DefinitionError{},
			"saga/schedule.ErrLost":             schedule.ErrLost,
		},
		503: {
			"aggregate.ErrExpired":                  aggregate.ErrExpired,
			"aggregate.ExpiredError":                &aggregate.ExpiredError{},
			"aggregate/admission.ErrOverloaded":     admission.ErrOverloaded,
			"aggregate/admission.OverloadedError":   &admission.OverloadedError{},
			"aggregate/bus.ErrExpired":              bus.ErrExpired,
			"aggregate/bus.ExpiredError":            &bus.ExpiredError{},
			"aggregate/commandhttp.StaleError":      &commandhttp.StaleError{},
			"eventstore.ConflictError":              &eventstore.ConflictError{},
			"eventstore.ErrBusy":                    eventstore.ErrBusy,
			"eventstore.ErrConflict":                eventstore.ErrConflict,
			"eventstore.ErrHistory":                 eventstore.ErrHistory,
			"eventstore.ErrNewerVersion":            eventstore.ErrNewerVersion,
			"eventstore.ErrTagsNotReady":            eventstore.ErrTagsNotReady,
			"eventstore.ErrTenantMoved":             eventstore.ErrTenantMoved,
			"eventstore.ErrUnavailable":             eventstore.ErrUnavailable,
			"eventstore.ErrUnconfirmed":             eventstore.ErrUnconfirmed,
			"eventstore.HistoryError":               &eventstore.HistoryError{},
			"eventstore.NewerVersionError":          &eventstore.NewerVersionError{},
			"eventstore/postgres.ErrNoRange":        postgres.ErrNoRange,
			"eventstore/postgres.ErrStandby":        postgres.ErrStandby,
			"eventstore/privacy.ErrNoKeys":          privacy.ErrNoKeys,
			"eventstore/privacy.ErrUnavailable":     privacy.ErrUnavailable,
			"eventstore/privacy/erasure.ErrPending": erasure.ErrPending,
			"projection.ErrParked":                  projection.ErrParked,
			"projection.ParkedError":                &projection.ParkedError{},
			"projection.RebuildingError":            &projection.RebuildingError{},
			"projection.StaleError":                 &projection.StaleError{Err: context.DeadlineExceeded},
			"projection.StoppedError":               &projection.StoppedError{},
		},
	}
}

var errorName = regexp.MustCompile(`^Err[A-Z]|^[A-Z]\w*Error$`)

// exportedErrors returns the names of the exported errors in the public packages. A declaration counts as an error if
// its name matches errorName or it has an Error method.
func exportedErrors(t *testing.T) (names []string) {
	const root = "../../.."
	livetest.Check(t, fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (path != "." && entry.Name()[0] == '.' || slices.Contains([]string{"internal", "testdata", "cmd", "examples", "bench", "integration"}, entry.Name())):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		add := func(name *ast.Ident, isError bool) {
			if name.IsExported() && (isError || errorName.MatchString(name.Name)) {
				names = append(names, strings.Replace(filepath.ToSlash(filepath.Dir(path)), ".", "daybook", 1)+"."+name.Name)
			}
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.FuncDecl:
				if n.Recv != nil && n.Name.Name == "Error" {
					receiver := n.Recv.List[0].Type
					if pointer, ok := receiver.(*ast.StarExpr); ok {
						receiver = pointer.X
					}
					if name, ok := receiver.(*ast.Ident); ok {
						add(name, true)
					}
				}
				return false
			case *ast.GenDecl:
				return n.Tok != token.CONST
			case *ast.TypeSpec:
				add(n.Name, false)
			case *ast.ValueSpec:
				for _, name := range n.Names {
					add(name, false)
				}
			}
			return true
		})
		return nil
	}))
	slices.Sort(names)
	return slices.Compact(names)
}

func TestEveryExportedErrorHasAnHTTPStatus(t *testing.T) {
	t.Parallel()
	type fail struct{}
	var failure error
	quiet := slog.New(slog.DiscardHandler)
	commandBus := buses.New(buses.Config{Logger: quiet})
	bus.Handle(commandBus, bus.TypeOf[fail]("fail"), func(context.Context, fail) (bus.Reply, error) { return bus.Reply{}, failure })
	api, err := commandhttp.New(commandhttp.Config{Bus: commandBus, Logger: quiet, Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	defer api.Close()
	commandhttp.Command(api, "POST /", commandhttp.Endpoint[fail]{NoBody: true, Key: commandhttp.KeyOptional})
	commandhttp.Query(api, "GET /", commandhttp.Read[int]{Load: func(context.Context, *http.Request) (int, error) { return 0, failure }, SQLReads: commandhttp.NoSQL})
	want := func(name string, err error, status int) {
		failure = fmt.Errorf("wrapped: %w", err)
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			w := httptest.NewRecorder()
			api.ServeHTTP(w, httptest.NewRequest(method, "/", nil))
			retry := w.Header().Get("Retry-After") != ""
			if w.Code != status || status == 503 && retry == errors.Is(err, bus.ErrExpired) || status >= 500 && strings.Contains(w.Body.String(), "wrapped") {
				t.Errorf("%s %s: status %d, want %d: %v %s", method, name, w.Code, status, w.Header(), w.Body)
			}
		}
	}

	unlisted := exportedErrors(t)
	for status, all := range errorsByStatus() {
		for name, err := range all {
			want(name, err, status)
			if !slices.Contains(unlisted, name) {
				t.Errorf("the source has no error %s", name)
			}
			unlisted = slices.DeleteFunc(unlisted, func(other string) bool { return other == name })
		}
	}
	if len(unlisted) > 0 {
		t.Errorf("%v have no status: choose one in package commandhttp, and add them to errorsByStatus and docs/reference/errors.md", unlisted)
	}
	for code, status := range map[string]int{"57P01": 503, "57P03": 503, "08P01": 503, "53100": 503, "53300": 503, "25006": 503, "22021": 400, "42601": 500} {
		want("SQLSTATE "+code, &pgconn.PgError{Code: code}, status)
	}
	want("aggregate.Transient", aggregate.Transient(errors.New("the provider is down")), 503)
}
