package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/telemetry"
)

func TestMetricsAndTheConsoleShowTheOutageOfAMirror(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	metrics := sdkmetric.NewManualReader()
	app := daybook.New(fx.pool, daybook.Config{
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}, Logger: slog.New(slog.NewTextHandler(fx, nil)),
		Telemetry: telemetry.New(telemetry.Config{MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(metrics))}),
	})
	t.Cleanup(app.Close)
	daybook.Command(app, "card.enrol", daybook.Aggregate(app, cardType), Enrol.Decide)
	cards := cardView("cards", 1, false)
	app.Project(cards)
	app.Mirror(projection.NewMirror("search", cards, func(_ context.Context, batch []projection.Change[string, Card]) error {
		return errors.New("<b>" + batch[0].State.Email)
	}))
	email := emailOf("ada")
	_, err := apptest.Start(t, app).Send(t.Context(), "1", Enrol{"ada", email})
	livetest.Check(t, err)
	livetest.Until(t, fx.pool, "the failure is stored", `
SELECT EXISTS (SELECT FROM daybook.processes p, daybook.mirror_marks m WHERE strpos(p.workers::text, $1) > 0 AND m.state = 'failed')`, email)

	for _, payloads := range []bool{false, true} {
		ui, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
			return console.User{Name: "vic", Role: console.Viewer, Payloads: payloads}, nil
		}})
		livetest.Check(t, err)
		defer ui.Close()
		request, response := httptest.NewRequest(http.MethodGet, "http://127.0.0.1/", nil), httptest.NewRecorder()
		ui.ServeHTTP(response, request)
		page := response.Body.String()
		if !strings.Contains(page, `id="mirror-search"`) || strings.Contains(page, email) != payloads || strings.Contains(page, "<b>"+email) {
			t.Errorf("with Payloads %v, the overview is:\n%s", payloads, page)
		}
	}

	gauges := map[string]float64{}
	livetest.Eventually(t, "the gauges show the row", func() bool {
		var all metricdata.ResourceMetrics
		livetest.Check(t, metrics.Collect(t.Context(), &all))
		for _, scope := range all.ScopeMetrics {
			for _, m := range scope.Metrics {
				if gauge, ok := m.Data.(metricdata.Gauge[float64]); ok {
					gauges[m.Name] = gauge.DataPoints[0].Value
				}
			}
		}
		return gauges["daybook.mirror.pending"] == 1 && gauges["daybook.mirror.failed"] == 1 && gauges["daybook.mirror.oldest.age"] > 0
	}, func() string { return fmt.Sprint(gauges) })
}
