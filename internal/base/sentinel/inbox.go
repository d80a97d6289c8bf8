package sentinel

import "errors"

// ErrDeletedElsewhere tells an inbox to drop a message, because another shard has deleted its tenant. The handler has not
// used its transaction.
var ErrDeletedElsewhere = errors.New("inbox: the message's tenant was deleted on another shard")
