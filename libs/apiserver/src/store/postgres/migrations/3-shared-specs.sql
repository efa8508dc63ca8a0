-- The name of the object of the resource '.specs' that holds this object's spec.
ALTER TABLE muster_objects ADD COLUMN spec text COLLATE "C";
CREATE INDEX muster_objects_spec ON muster_objects (spec) WHERE spec IS NOT NULL;

DROP FUNCTION muster_commit;

-- Commits the writes whose precondition holds. It is one statement, so a client that is cut off
-- cannot be left holding the lock.
--
-- `expected` has a revision for each write, 0 for a new object, or -1 for a new object in an active
-- namespace. An object needs its spec to exist, and a spec stays while an object needs it. Returns
-- the store's revision before, and that of each write or NULL.
CREATE FUNCTION muster_commit(
    client_schema integer, highest_seen bigint,
    resources text[], namespaces text[], names text[], expected bigint[],
    deletings boolean[], removals boolean[], objects bytea[], specs text[],
    OUT before bigint, OUT revisions bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    w record;
    store_schema integer;
    last bigint;
    head bigint;
BEGIN
    SELECT revision, schema_version INTO STRICT before, store_schema FROM muster_store FOR UPDATE;
    IF store_schema <> client_schema THEN
        RAISE 'the schema has changed to version %', store_schema;
    END IF;
    last := greatest(before, highest_seen, muster_clock());
    FOR w IN
        SELECT * FROM unnest(resources, namespaces, names, expected, deletings, removals, objects, specs)
            AS t(resource, namespace, name, expected, deleting, removed, object, spec)
    LOOP
        IF w.spec IS NOT NULL AND NOT EXISTS (
            SELECT FROM muster_objects WHERE (resource, namespace, name) = ('.specs', '.', w.spec))
        THEN
            PERFORM WHERE false;
        ELSIF w.removed AND w.resource = '.specs' THEN
            DELETE FROM muster_objects
            WHERE (resource, namespace, name, revision) = (w.resource, w.namespace, w.name, w.expected)
                AND NOT EXISTS (SELECT FROM muster_objects AS o WHERE o.spec = w.name);
        ELSIF w.removed THEN
            DELETE FROM muster_objects
            WHERE (resource, namespace, name, revision) = (w.resource, w.namespace, w.name, w.expected);
        ELSIF w.expected > 0 THEN
            UPDATE muster_objects SET revision = last + 1, deleting = w.deleting, spec = w.spec
            WHERE (resource, namespace, name, revision) = (w.resource, w.namespace, w.name, w.expected);
        ELSE
            INSERT INTO muster_objects
            SELECT w.resource, w.namespace, w.name, last + 1, w.deleting, w.spec
            WHERE w.expected = 0 OR EXISTS (
                SELECT FROM muster_objects
                WHERE (resource, namespace, name) = ('namespaces', '', w.namespace) AND NOT deleting)
            ON CONFLICT DO NOTHING;
        END IF;
        IF FOUND THEN
            last := last + 1;
            head := last;
            INSERT INTO muster_log
            VALUES (head, nullif(greatest(w.expected, 0), 0), w.resource, w.removed, w.object);
            revisions := array_append(revisions, head);
        ELSE
            revisions := array_append(revisions, NULL);
        END IF;
    END LOOP;
    IF head IS NOT NULL THEN
        UPDATE muster_store SET revision = head;
        PERFORM pg_notify('muster', head::text);
    END IF;
END $$;
