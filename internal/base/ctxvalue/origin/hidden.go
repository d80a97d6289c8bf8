package origin

import (
	"context"
	"errors"
	"reflect"
)

// ErrHidden is the error of a call whose context hides its request.
var ErrHidden = errors.New("commandhttp: a *gin.Context hides the request's idempotency key, caller and tokens: " +
	"pass c.Request.Context() in place of c, or set engine.ContextWithFallback = true")

// ginContextKey is the key for which a *gin.Context returns itself, also through the contexts that derive from it.
const ginContextKey = "_gin-gonic/gin/contextkey"

// Hidden returns the context of the request that a *gin.Context holds, if ctx is one or derives from one. Otherwise it
// returns an empty context. Gin's context has none of that context's values by default.
func Hidden(ctx context.Context) context.Context {
	gin := reflect.Indirect(reflect.ValueOf(ctx.Value(ginContextKey)))
	if gin.Kind() != reflect.Struct {
		return context.Background()
	}
	if field := gin.FieldByName("Request"); field.IsValid() && !field.IsZero() {
		if request, ok := field.Interface().(interface{ Context() context.Context }); ok {
			return request.Context()
		}
	}
	return context.Background()
}
