package routers

import (
	"net/http"

	"github.com/labstack/echo/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

func echoService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region routes
	router := echo.New()
	router.Use(echo.WrapMiddleware(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})))
	ownErrors := router.HTTPErrorHandler
	router.HTTPErrorHandler = func(c *echo.Context, err error) {
		if echo.StatusCode(err) != 0 { // one of Echo's, such as that of an unknown route
			ownErrors(c, err)
			return
		}
		api.WriteError(c.Response(), c.Request(), err)
	}

	router.POST("/orders", func(c *echo.Context) error {
		var place Place
		if err := c.Bind(&place); err != nil {
			return err
		}
		reply, err := app.Send(c.Request().Context(), "", place)
		if err != nil {
			return err
		}
		return c.JSON(http.StatusCreated, reply.Result)
	})
	// endregion
	router.POST("/orders/:id/payment", func(c *echo.Context) error {
		if _, err := app.Send(c.Request().Context(), c.Param("id"), Pay{}); err != nil {
			return err
		}
		return c.NoContent(http.StatusNoContent)
	})
	router.GET("/orders/:id", func(c *echo.Context) error {
		order, err := Orders.Get(c.Request().Context(), app.Pool(), c.Param("id"))
		if err != nil {
			return err
		}
		return c.JSON(http.StatusOK, order)
	})
	return router
}
