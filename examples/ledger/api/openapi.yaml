openapi: 3.1.0
info:
  title: The ledger
  version: "1"
  description: |
    Double-entry accounts in an event store. Commands carry an Idempotency-Key and may be sent again: a repeat is answered as the
    first one was, and writes nothing. Reads of balances never are older than the Consistency-Token that they send.
    There is no authentication.
tags:
  - {name: entries, description: What happened}
  - {name: accounts, description: Where it happened}
  - {name: balances, description: 'What came of it, from a read model'}
  - {name: operations, description: Commands that are carried out later}
  - {name: service, description: About the service}

paths:
  /entries:
    post:
      tags: [entries]
      operationId: postEntry
      summary: Post an entry. Accounts that are not open are opened.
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
        '503': {$ref: '#/components/responses/NotCarriedOut'}

  /entries/{key}:
    parameters:
      - $ref: '#/components/parameters/EntryKey'
    get:
      tags: [entries]
      operationId: getEntry
      summary: An entry as it is now, from the log.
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
      summary: Take an entry back by a new entry with opposite postings. Once.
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
        '503': {$ref: '#/components/responses/NotCarriedOut'}

  /accounts/{name}:
    parameters:
      - $ref: '#/components/parameters/AccountName'
    get:
      tags: [accounts]
      operationId: getAccount
      summary: An account as it is now, from the log.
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
      summary: Change the terms of an account, as it was read.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - name: If-Match
          in: header
          description: The ETag of the account that the change was decided on; `*` is any. Without it, 428.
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
          description: The terms that hold now.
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
        '503': {$ref: '#/components/responses/NotCarriedOut'}

  /accounts:
    post:
      tags: [accounts]
      operationId: openAccount
      summary: Open an account on terms of its own.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - name: If-None-Match
          in: header
          description: '`*`: only if the account is not open. Without it, 428.'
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
        '503': {$ref: '#/components/responses/NotCarriedOut'}

  /balances:
    get:
      tags: [balances]
      operationId: getBalances
      summary: All balances that are not zero.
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
        description: The full name of the account, encoded for a path. One that does not exist has no balances.
        schema: {type: string, minLength: 1}
        example: 'assets:cash'
    get:
      tags: [balances]
      operationId: getBalancesOf
      summary: The balances of one account, by commodity.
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
      summary: How far a command is that is carried out later. A failed one is data too.
      description: |
        With `Accept: text/event-stream` each change is pushed as an event until the command has ended.
        Operations are seen by the caller who sent the command, and for a day after their end.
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
          description: The last event of the stream that the listener has seen.
          schema: {type: string}
        - $ref: '#/components/parameters/IfNoneMatch'
        - name: Prefer
          in: header
          description: '`wait=N`: how many seconds to wait for the end.'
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
          description: The listener has seen the end already.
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
      summary: All types of problems.
      responses:
        '200':
          description: The types.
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
      summary: Whether the process lives.
      responses:
        '200': {$ref: '#/components/responses/Health'}

  /readyz:
    get:
      tags: [service]
      operationId: isReady
      summary: Whether it can append and read.
      responses:
        '200': {$ref: '#/components/responses/Health'}
        '503': {$ref: '#/components/responses/Health'}

  /openapi.yaml:
    get:
      tags: [service]
      operationId: getDescription
      summary: This description.
      responses:
        '200':
          description: The description.
          content:
            application/yaml:
              schema: {type: object}

components:
  parameters:
    EntryKey:
      name: key
      in: path
      required: true
      description: The key of an entry, as the answer to a post names it.
      schema: {type: string, minLength: 1}
    AccountName:
      name: name
      in: path
      required: true
      description: The full name of the account, encoded for a path.
      schema: {type: string, minLength: 1}
      example: 'assets:cash'
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        The caller's name for the command, of at most 255 visible characters, in quotes or without. The same command under the same
        key is carried out once. Without it, 400.
      schema: {type: string}
      example: '"8e03978e-40d5-43dd-bc93-6894a57f9324"'
    IfNoneMatch:
      name: If-None-Match
      in: header
      description: The ETag of what the caller has; 304 when that is what there is.
      schema: {type: string}
      example: '"v7"'
    ConsistencyToken:
      name: Consistency-Token
      in: header
      description: |
        The token of an earlier answer, there as often as there are tokens. What is read from a read model waits for it; what is read
        or decided from the log never is older.
      schema: {type: string}
    Prefer:
      name: Prefer
      in: header
      description: |
        `wait=N`: how many seconds to wait for a token, or, with `respond-async`, for the command. `respond-async`: 202 and the address
        of an operation rather than waiting. `handling=lenient`: an older answer rather than none.
      schema: {type: string}
      example: respond-async, wait=2
    Priority:
      name: Priority
      in: header
      description: |
        RFC 9218. Under overload, urgency 0 and 1 (`u=0`) are let in before the rest, and 5 to 7 (`u=7`) are sent away first.
      schema: {type: string}
      example: u=5
    Caller:
      name: X-Caller
      in: header
      description: |
        Who asks, set by the proxy in front. Keys and operations are each caller's own, and so is the share of the queue. Default:
        anonymous.
      schema: {type: string}
    Wait:
      name: wait
      in: query
      description: How long to wait for the token, in seconds or with a unit; stronger than Prefer. At most 30 s.
      schema: {type: string}
      example: 500ms

  headers:
    ETag:
      description: The version, as a strong entity tag.
      required: true
      schema: {type: string, pattern: '^"v[1-9][0-9]*"$'}
    ContentETag:
      description: A strong entity tag of the content. None when the answer is stale.
      schema: {type: string, pattern: '^"b[A-Za-z0-9_-]+"$'}
    RevisionETag:
      description: The state of the operation, as a strong entity tag.
      schema: {type: string, pattern: '^"r[1-9][0-9]*"$'}
    CacheControl:
      required: true
      schema: {type: string}
    ConsistencyToken:
      description: What a read sends to see what was written.
      required: true
      schema: {type: string, minLength: 8}
    ConsistencyTokenOfChange:
      description: What a read sends to see what was written. None when nothing was.
      schema: {type: string, minLength: 8}
    ConsistencyLag:
      description: How many events the answer lacks at most. There only when it is stale.
      schema: {type: string, pattern: '^[0-9]+$'}
    IdempotencyReplayed:
      description: '`true` when this is the answer that was given before.'
      schema: {type: string, enum: ['true']}
    Location:
      description: Where what was made is found.
      required: true
      schema: {type: string, pattern: '^/'}
    PreferenceApplied:
      schema: {type: string}
    RetryAfter:
      description: Seconds.
      schema: {type: string, pattern: '^[1-9][0-9]*$'}
    RetryAfterRequired:
      description: Seconds.
      required: true
      schema: {type: string, pattern: '^[1-9][0-9]*$'}
    Allow:
      required: true
      schema: {type: string}

  responses:
    Posted:
      description: The entry is in the ledger. When it was there before under its name, that is said by `already`, and nothing was written.
      headers:
        Location: {$ref: '#/components/headers/Location'}
        Consistency-Token: {$ref: '#/components/headers/ConsistencyToken'}
        Idempotency-Replayed: {$ref: '#/components/headers/IdempotencyReplayed'}
        Preference-Applied: {$ref: '#/components/headers/PreferenceApplied'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Receipt'}
    Accepted:
      description: The command is stored and will be carried out.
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
      description: The state.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Health'}
    NotModified:
      description: The caller has what there is.
    BadRequest:
      description: The request cannot be read, or has no Idempotency-Key.
      content: &problem
        application/problem+json:
          schema: {$ref: '#/components/schemas/Problem'}
    NotFound:
      description: It is not there.
      content: *problem
    NotAcceptable:
      description: The answer has no such form.
      content: *problem
    Conflict:
      description: |
        The command is being carried out; the entry was reversed before; the entry's name was given to another one; or the token lies
        beyond the log.
      content: *problem
    OtherHistory:
      description: The token is of an earlier history of the store.
      content: *problem
    PreconditionFailed:
      description: It is not as it was read, or is there already, or has no version.
      content: *problem
    TooLarge:
      description: The body is larger than 1 MiB.
      content: *problem
    MediaType:
      description: The body is not application/json.
      content: *problem
    Refused:
      description: The command breaks a rule, or its key was used for another one. Nothing was written.
      content: *problem
    PreconditionRequired:
      description: The request does not say which version it is for.
      content: *problem
    TooMany:
      description: This caller asks too much at once. Nothing was done.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfterRequired'}
      content: *problem
    Fault:
      description: A fault of the ledger.
      content: *problem
    Unavailable:
      description: Overloaded, too busy, behind, or without its database. Send the same again after Retry-After.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfterRequired'}
      content: *problem
    NotCarriedOut:
      description: |
        Overloaded, too busy, behind, or without its database. Send the same again after Retry-After, with its key. Without
        Retry-After the command came too late, and will not be carried out under this key.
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
            The caller's own name for the entry. It counts whatever the Idempotency-Key is. Without it the entry is named after the
            command.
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
        A command on its way. `done` comes with the result, `refused`, `expired` and `failed` with the problem that the request would
        have been answered with.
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
      description: RFC 9457, with what is wrong and what to do.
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
