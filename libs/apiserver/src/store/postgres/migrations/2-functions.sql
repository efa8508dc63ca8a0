-- Commits the writes whose precondition holds. It is one statement, so a client that is cut off
-- cannot be left holding the lock.
--
-- `expected` has a revision for each write, 0 for a new object, or -1 for a new object in an active
-- namespace. Returns the store's revision before, and that of each write or NULL.
CREATE OR REPLACE FUNCTION muster_commit(
    client_schema integer, highest_seen bigint,
    resources text[], namespaces text[], names text[], expected bigint[],
    deletings boolean[], removals boolean[], objects bytea[],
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
        SELECT * FROM unnest(resources, namespaces, names, expected, deletings, removals, objects)
            AS t(resource, namespace, name, expected, deleting, removed, object)
    LOOP
        IF w.removed THEN
            DELETE FROM muster_objects
            WHERE (resource, namespace, name, revision) = (w.resource, w.namespace, w.name, w.expected);
        ELSIF w.expected > 0 THEN
            UPDATE muster_objects SET revision = last + 1, deleting = w.deleting
            WHERE (resource, namespace, name, revision) = (w.resource, w.namespace, w.name, w.expected);
        ELSE
            INSERT INTO muster_objects SELECT w.resource, w.namespace, w.name, last + 1, w.deleting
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

-- Drops some of the writes that were replaced more than `keep` microseconds ago. Returns whether
-- there may be more.
CREATE OR REPLACE FUNCTION muster_compact(keep bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    step CONSTANT integer := 2048;
    cutoff CONSTANT bigint := muster_clock() - keep;
    done bigint;
    upto bigint;
    visited integer;
    obsolete bigint[];
BEGIN
    SELECT compacted INTO STRICT done FROM muster_store FOR UPDATE;
    SELECT max(revision), count(*), array_agg(previous) || array_agg(revision) FILTER (WHERE removed)
    INTO upto, visited, obsolete
    FROM (
        SELECT revision, previous, removed FROM muster_log
        WHERE revision > done AND revision <= cutoff ORDER BY revision LIMIT step
    ) AS oldest;
    IF visited > 0 THEN
        DELETE FROM muster_log WHERE revision = ANY (obsolete);
        UPDATE muster_store SET compacted = upto;
    END IF;
    RETURN visited = step;
END $$;
