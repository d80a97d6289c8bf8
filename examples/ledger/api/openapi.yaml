openapi: 3.1.0
info:
  title: The ledger
  version: "1"
  description: |
    Double-entry accounts in an event store. Every command carries an Idempotency-Key and is safe to retry: a repeat gets the
    first response and writes nothing. A read of balances includes the writes that its Consistency-Token covers.
    There is no authentication.
tags:
  - {name: entries, description: Journal entries and their reversals}
  - {name: accounts, description: Accounts and their terms}
  - {name: balances, description: 'Account balances, from a read model'}
  - {name: operations, description: Queued commands}
  - {name: service, description: Health checks and API metadata}

paths:
  /entries:
    post:
      tags: [entries]
      operationId: postEntry
      summary: Post an entry, opening its accounts if necessary.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/NewEntry'}
            example:
              date: "2025-01-31"
              description: Lunch
              postings:
                - {account: 'expenses:food', amount: "4.00", commodity: EUR}
                - {account: 'assets:cash', amount: "-4.00", commodity: EUR}
      responses:
        '201': {$ref: '#/components/responses/Posted'}
        '202': {$ref: '#/components/responses/Accepted'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/MediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/NotExecuted'}

  /entries/{key}:
    parameters:
      - $ref: '#/components/parameters/EntryKey'
    get:
      tags: [entries]
      operationId: getEntry
      summary: Get the current state of an entry.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200':
          description: The entry.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Entry'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '404': {$ref: '#/components/responses/NotFound'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /entries/{key}/reversal:
    parameters:
      - $ref: '#/components/parameters/EntryKey'
    post:
      tags: [entries]
      operationId: reverseEntry
      summary: Reverse an entry by posting its opposite. An entry can be reversed once.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/NewReversal'}
            example: {date: "2025-02-01"}
      responses:
        '201': {$ref: '#/components/responses/Posted'}
        '202': {$ref: '#/components/responses/Accepted'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/MediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/NotExecuted'}

  /accounts/{name}:
    parameters:
      - $ref: '#/components/parameters/AccountName'
    get:
      tags: [accounts]
      operationId: getAccount
      summary: Get the current state of an account.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200':
          description: The account.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Account'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '404': {$ref: '#/components/responses/NotFound'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}
    put:
      tags: [accounts]
      operationId: changeTerms
      summary: Change the terms of an account.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - name: If-Match
          in: header
          description: The account's ETag, or `*` for any version. Without this header, the response is 428.
          schema: {type: string}
          example: '"v7"'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/NewTerms'}
            example: {neverBelowZero: true}
      responses:
        '200':
          description: The current terms.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Consistency-Token: {$ref: '#/components/headers/ConsistencyTokenOfChange'}
            Idempotency-Replayed: {$ref: '#/components/headers/IdempotencyReplayed'}
            Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Terms'}
        '202': {$ref: '#/components/responses/Accepted'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/MediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '428': {$ref: '#/components/responses/PreconditionRequired'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/NotExecuted'}

  /accounts:
    post:
      tags: [accounts]
      operationId: openAccount
      summary: Open an account with the given terms.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - name: If-None-Match
          in: header
          description: '`*` requires that the account does not exist yet. Without this header, the response is 428.'
          schema: {type: string}
          example: '*'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/NewAccount'}
            example: {name: 'assets:cash', neverBelowZero: true}
      responses:
        '201':
          description: The account is open.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Location: {$ref: '#/components/headers/Location'}
            Consistency-Token: {$ref: '#/components/headers/ConsistencyToken'}
            Idempotency-Replayed: {$ref: '#/components/headers/IdempotencyReplayed'}
            Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Terms'}
        '202': {$ref: '#/components/responses/Accepted'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/MediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '428': {$ref: '#/components/responses/PreconditionRequired'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/NotExecuted'}

  /accounts/{name}/statement:
    parameters:
      - $ref: '#/components/parameters/AccountName'
    get:
      tags: [accounts]
      operationId: getStatement
      summary: Get an account's statement for a month, by commodity.
      parameters:
        - name: month
          in: query
          required: true
          description: A posting belongs to the month of its date, however late it was recorded.
          schema: {type: string, pattern: '^[0-9]{4}-[0-9]{2}$'}
          example: 2025-01
        - name: known-at
          in: query
          description: Leaves out what was recorded later. A time in RFC 3339, or a day, which stands for its end in UTC.
          schema: {type: string}
          example: '2025-02-03T09:30:00Z'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200':
          description: The statement.
          headers:
            ETag: {$ref: '#/components/headers/ContentETag'}
            Consistency-Lag: {$ref: '#/components/headers/ConsistencyLag'}
            Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Statement'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '422': {$ref: '#/components/responses/LongStatement'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /search:
    get:
      tags: [entries]
      operationId: searchEntries
      summary: Find entries by the words of their description, the latest date first.
      parameters:
        - name: q
          in: query
          description: Each word must start a word of the description, whatever its case and accents. Without it, all entries match.
          schema: {type: string}
          example: rent
        - name: limit
          in: query
          schema: {type: integer, minimum: 1, maximum: 1000, default: 20}
        - name: after
          in: query
          description: The `next` of the previous page.
          schema: {type: string}
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200':
          description: A page of the matches.
          headers:
            ETag: {$ref: '#/components/headers/ContentETag'}
            Consistency-Lag: {$ref: '#/components/headers/ConsistencyLag'}
            Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Matches'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /balances:
    get:
      tags: [balances]
      operationId: getBalances
      summary: List all non-zero balances.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200': {$ref: '#/components/responses/Balances'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /balances/{account}:
    parameters:
      - name: account
        in: path
        required: true
        description: The full name of the account, percent-encoded. An unknown account has no balances.
        schema: {type: string, minLength: 1}
        example: 'assets:cash'
    get:
      tags: [balances]
      operationId: getBalancesOf
      summary: List the balances of one account, by commodity.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/ConsistencyToken'
        - $ref: '#/components/parameters/Prefer'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200': {$ref: '#/components/responses/Balances'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/OtherHistory'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /operations/{id}:
    get:
      tags: [operations]
      operationId: getOperation
      summary: Get the status of a queued command. A failed command also has status 200.
      description: |
        With `Accept: text/event-stream`, each change is sent as an event until the command finishes.
        An operation is visible only to the caller who sent the command, until one day after it finishes.
      parameters:
        - name: id
          in: path
          required: true
          schema: {type: string}
        - name: Accept
          in: header
          schema: {type: string}
          example: text/event-stream
        - name: Last-Event-ID
          in: header
          description: The ID of the last event that the client received.
          schema: {type: string}
        - $ref: '#/components/parameters/IfNoneMatch'
        - name: Prefer
          in: header
          description: '`wait=N` waits up to N seconds for the command to finish.'
          schema: {type: string}
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Caller'
      responses:
        '200':
          description: The operation.
          headers:
            ETag: {$ref: '#/components/headers/RevisionETag'}
            Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Operation'}
            text/event-stream:
              schema: {type: string}
        '204':
          description: The client has already received the final event.
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/BadRequest'}
        '404': {$ref: '#/components/responses/NotFound'}
        '406': {$ref: '#/components/responses/NotAcceptable'}
        '429': {$ref: '#/components/responses/TooMany'}
        '500': {$ref: '#/components/responses/Fault'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /problems:
    get:
      tags: [service]
      operationId: getProblems
      summary: List all problem types.
      responses:
        '200':
          description: The problem types.
          content:
            application/json:
              schema:
                type: object
                required: [problems]
                properties:
                  problems:
                    type: array
                    items: {$ref: '#/components/schemas/ProblemType'}

  /healthz:
    get:
      tags: [service]
      operationId: isAlive
      summary: Check that the process is running.
      responses:
        '200': {$ref: '#/components/responses/Health'}

  /readyz:
    get:
      tags: [service]
      operationId: isReady
      summary: Check that the event store can append and read.
      responses:
        '200': {$ref: '#/components/responses/Health'}
        '503': {$ref: '#/components/responses/Health'}

  /openapi.yaml:
    get:
      tags: [service]
      operationId: getDescription
      summary: Get this OpenAPI document.
      responses:
        '200':
          description: The OpenAPI document.
          content:
            application/yaml:
              schema: {type: object}

components:
  parameters:
    EntryKey:
      name: key
      in: path
      required: true
      description: The key returned when the entry was posted.
      schema: {type: string, minLength: 1}
    AccountName:
      name: name
      in: path
      required: true
      description: The full name of the account, percent-encoded.
      schema: {type: string, minLength: 1}
      example: 'assets:cash'
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        A unique key for the command, of at most 255 visible characters, quoted or not. A command executes once per key.
        Without this header, the response is 400.
      schema: {type: string}
      example: '"8e03978e-40d5-43dd-bc93-6894a57f9324"'
    IfNoneMatch:
      name: If-None-Match
      in: header
      description: The ETag of the client's copy. The response is 304 if that copy is current.
      schema: {type: string}
      example: '"v7"'
    ConsistencyToken:
      name: Consistency-Token
      in: header
      description: |
        The token from an earlier response. Repeat the header to send several. Balances, statements and searches wait for those
        writes. Entries, accounts and commands always see them.
      schema: {type: string}
    Prefer:
      name: Prefer
      in: header
      description: |
        `wait=N` waits up to N seconds for a token or, with `respond-async`, for the command. `respond-async` returns 202 and the
        location of an operation. `handling=lenient` accepts stale balances instead of 503.
      schema: {type: string}
      example: respond-async, wait=2
    Priority:
      name: Priority
      in: header
      description: |
        The urgency of RFC 9218. Under overload, `u=0` and `u=1` are admitted first, and `u=5` to `u=7` are rejected first.
      schema: {type: string}
      example: u=5
    Caller:
      name: X-Caller
      in: header
      description: |
        The caller's identity, set by a reverse proxy. Idempotency keys, operations and queue shares are scoped by caller.
        The default is `anonymous`.
      schema: {type: string}
    Wait:
      name: wait
      in: query
      description: How long to wait for the token, in seconds or with a unit. It overrides Prefer. The maximum is 30 s.
      schema: {type: string}
      example: 500ms

  headers:
    ETag:
      description: The version, as a strong entity tag.
      required: true
      schema: {type: string, pattern: '^"v[1-9][0-9]*"$'}
    ContentETag:
      description: A strong entity tag of the content. Absent if the response is stale.
      schema: {type: string, pattern: '^"b[A-Za-z0-9_-]+"$'}
    RevisionETag:
      description: The state of the operation, as a strong entity tag.
      schema: {type: string, pattern: '^"r[1-9][0-9]*"$'}
    CacheControl:
      required: true
      schema: {type: string}
    ConsistencyToken:
      description: Send this token with a read to see the write.
      required: true
      schema: {type: string, minLength: 8}
    ConsistencyTokenOfChange:
      description: Send this token with a read to see the terms, even if they were already in force.
      schema: {type: string, minLength: 8}
    ConsistencyLag:
      description: The maximum number of events that the response is missing. Present only if it is stale.
      schema: {type: string, pattern: '^[0-9]+$'}
    IdempotencyReplayed:
      description: '`true` if this is the stored response to an earlier request.'
      schema: {type: string, enum: ['true']}
    Location:
      description: The path of the created resource.
      required: true
      schema: {type: string, pattern: '^/'}
    PreferenceApplied:
      schema: {type: string}
    RetryAfter:
      description: The number of seconds to wait before retrying.
      schema: {type: string, pattern: '^[1-9][0-9]*$'}
    RetryAfterRequired:
      description: The number of seconds to wait before retrying.
      required: true
      schema: {type: string, pattern: '^[1-9][0-9]*$'}
    Allow:
      required: true
      schema: {type: string}

  responses:
    Posted:
      description: The entry is in the ledger. If it existed under its key, `already` is true and nothing was written.
      headers:
        Location: {$ref: '#/components/headers/Location'}
        Consistency-Token: {$ref: '#/components/headers/ConsistencyToken'}
        Idempotency-Replayed: {$ref: '#/components/headers/IdempotencyReplayed'}
        Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Receipt'}
    Accepted:
      description: The command is queued for execution.
      headers:
        Location: {$ref: '#/components/headers/Location'}
        ETag: {$ref: '#/components/headers/RevisionETag'}
        Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
        Idempotency-Replayed: {$ref: '#/components/headers/IdempotencyReplayed'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Operation'}
    Balances:
      description: The balances.
      headers:
        ETag: {$ref: '#/components/headers/ContentETag'}
        Consistency-Lag: {$ref: '#/components/headers/ConsistencyLag'}
        Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Balances'}
    Health:
      description: The health of the service.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Health'}
    NotModified:
      description: The client's copy is current.
    BadRequest:
      description: The request is malformed or has no Idempotency-Key.
      content: &problem
        application/problem+json:
          schema: {$ref: '#/components/schemas/Problem'}
    NotFound:
      description: The resource does not exist.
      content: *problem
    NotAcceptable:
      description: The resource is not available in the requested media type.
      content: *problem
    Conflict:
      description: |
        The command is still running, the entry was already reversed, the key belongs to a different entry, or the token is
        beyond the end of the log.
      content: *problem
    OtherHistory:
      description: The token is from another epoch of the store.
      content: *problem
    PreconditionFailed:
      description: The resource has another version, already exists, or has no version to compare.
      content: *problem
    TooLarge:
      description: The body is larger than 1 MiB.
      content: *problem
    MediaType:
      description: The body is not application/json.
      content: *problem
    Refused:
      description: The command breaks a rule, or its Idempotency-Key was used for a different command. Nothing was written.
      content: *problem
    LongStatement:
      description: The statement has more than 10,000 lines.
      content: *problem
    PreconditionRequired:
      description: The request needs an If-Match or If-None-Match header.
      content: *problem
    TooMany:
      description: This caller has too many concurrent requests. The request was not executed.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfterRequired'}
      content: *problem
    Fault:
      description: An internal error.
      content: *problem
    Unavailable:
      description: The server is overloaded or busy, a read model is behind, or the database is unavailable. Retry after Retry-After.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfterRequired'}
      content: *problem
    NotExecuted:
      description: |
        The server is overloaded or busy, a read model is behind, or the database is unavailable. Retry with the same key after
        Retry-After. Without Retry-After, the command has expired and will not be executed under this key.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
      content: *problem

  schemas:
    Posting:
      type: object
      additionalProperties: false
      required: [account, amount, commodity]
      properties:
        account: {type: string, description: The full name.}
        amount: {type: string, description: 'A plain number of at most 19 digits.', example: "-12.50"}
        commodity: {type: string, example: EUR}
        kind: {type: string, readOnly: true, enum: [virtual, balanced-virtual], description: Marks an imported virtual posting.}
        date: {type: string, readOnly: true, format: date, description: The date of an imported posting that has its own.}
    NewEntry:
      type: object
      additionalProperties: false
      required: [date, postings]
      properties:
        key:
          type: string
          description: |
            The caller's own reference for the entry. It deduplicates entries across idempotency keys. If it is omitted, the entry
            key derives from the caller and the Idempotency-Key.
        date: {type: string, example: "2025-01-31"}
        description: {type: string}
        postings: {type: array, items: {$ref: '#/components/schemas/Posting'}}
    NewReversal:
      type: object
      additionalProperties: false
      required: [date]
      properties:
        date: {type: string, example: "2025-02-01"}
    NewAccount:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string, description: The full name., example: 'assets:cash'}
        neverBelowZero: {type: boolean, description: Refuse every posting that would make a balance negative.}
    NewTerms:
      type: object
      additionalProperties: false
      required: [neverBelowZero]
      properties:
        neverBelowZero: {type: boolean}
    Receipt:
      type: object
      additionalProperties: false
      required: [key]
      properties:
        key: {type: string, pattern: '^[0-9a-f]{64}$'}
        already: {type: boolean}
    Terms:
      type: object
      additionalProperties: false
      required: [name, neverBelowZero]
      properties:
        name: {type: string}
        neverBelowZero: {type: boolean}
    Entry:
      type: object
      additionalProperties: false
      required: [key, date, description, postings]
      properties:
        key: {type: string, pattern: '^[0-9a-f]{64}$'}
        date: {type: string, format: date}
        description: {type: string}
        postings: {type: array, minItems: 1, items: {$ref: '#/components/schemas/Posting'}}
        reverses: {type: string}
        reversedBy: {type: string}
    Account:
      type: object
      additionalProperties: false
      required: [name, neverBelowZero, balances]
      properties:
        name: {type: string}
        neverBelowZero: {type: boolean}
        balances: {type: array, items: {$ref: '#/components/schemas/Balance'}}
    Balance:
      type: object
      additionalProperties: false
      required: [account, amount, commodity]
      properties:
        account: {type: string}
        amount: {type: string, pattern: '^-?[0-9]+(\.[0-9]+)?$'}
        commodity: {type: string}
    Balances:
      type: object
      additionalProperties: false
      required: [balances]
      properties:
        account: {type: string}
        balances: {type: array, items: {$ref: '#/components/schemas/Balance'}}
        stale: {$ref: '#/components/schemas/Lag'}
    Statement:
      type: object
      additionalProperties: false
      required: [account, month, commodities]
      properties:
        account: {type: string}
        month: {type: string}
        knownAt: {type: string, format: date-time}
        commodities:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [commodity, opening, postings, closing]
            properties:
              commodity: {type: string}
              opening: {type: string}
              postings: {type: array, items: {$ref: '#/components/schemas/StatementPosting'}}
              closing: {type: string}
    StatementPosting:
      type: object
      additionalProperties: false
      required: [date, recordedAt, entry, description, amount, balance]
      properties:
        date: {type: string, format: date}
        recordedAt: {type: string, format: date-time}
        entry: {type: string, pattern: '^[0-9a-f]{64}$'}
        description: {type: string}
        amount: {type: string}
        balance: {type: string, description: The balance after this posting.}
    Matches:
      type: object
      additionalProperties: false
      required: [entries, total]
      properties:
        entries:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [key, date, description]
            properties:
              key: {type: string, pattern: '^[0-9a-f]{64}$'}
              date: {type: string, format: date}
              description: {type: string}
        total: {type: integer, minimum: 0, description: The number of matches on all pages.}
        next: {type: string, description: Absent on the last page.}
    Lag:
      type: object
      additionalProperties: false
      required: [want, have, behind, working]
      properties:
        want: {type: string}
        have: {type: string}
        behind: {type: integer, minimum: 0}
        working: {type: boolean}
    Operation:
      description: |
        A queued command. State `done` has a result. States `refused`, `expired` and `failed` have the problem that a
        synchronous request would have returned.
      type: object
      additionalProperties: false
      required: [id, state, progress, accepted, links]
      properties:
        id: {type: string, format: uuid}
        state: {type: string, enum: [accepted, running, done, refused, expired, failed]}
        progress: {type: number, minimum: 0, maximum: 1}
        note: {type: string}
        result:
          anyOf:
            - {$ref: '#/components/schemas/Receipt'}
            - {$ref: '#/components/schemas/Terms'}
        problem: {$ref: '#/components/schemas/Problem'}
        token: {type: string}
        etag: {type: string, pattern: '^"v[1-9][0-9]*"$'}
        accepted: {type: string, format: date-time}
        started: {type: string, format: date-time}
        changed: {type: string, format: date-time}
        finished: {type: string, format: date-time}
        deadline: {type: string, format: date-time}
        links:
          type: object
          additionalProperties: false
          required: [self]
          properties:
            self: {type: string, pattern: '^/operations/'}
    Health:
      type: object
      additionalProperties: false
      required: [ready, state]
      properties:
        ready: {type: boolean}
        state: {type: string}
    ProblemType:
      type: object
      additionalProperties: false
      required: [type, title, status]
      properties:
        type: {type: string, pattern: '^urn:daybook:ledger:[a-z0-9-]+$'}
        title: {type: string}
        status: {type: integer, minimum: 400, maximum: 599}
        remedy: {type: string}
    Problem:
      description: Problem details (RFC 9457), with a cause and a remedy.
      type: object
      required: [type, title, status, remedy]
      properties:
        type: {type: string, pattern: '^urn:daybook:ledger:[a-z0-9-]+$'}
        title: {type: string, minLength: 1}
        status: {type: integer, minimum: 400, maximum: 599}
        detail: {type: string}
        field: {type: string}
        value: {type: string}
        rule: {type: string}
        remedy: {type: string, minLength: 1}
