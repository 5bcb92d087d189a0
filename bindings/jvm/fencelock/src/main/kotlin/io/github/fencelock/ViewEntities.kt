package io.github.fencelock

import jakarta.persistence.FlushModeType
import jakarta.persistence.Tuple
import org.hibernate.Hibernate
import org.hibernate.engine.spi.EntityEntry
import org.hibernate.engine.spi.SessionImplementor
import org.hibernate.engine.spi.Status
import org.hibernate.event.spi.AutoFlushEvent
import org.hibernate.event.spi.AutoFlushEventListener
import org.hibernate.event.spi.EventType
import org.hibernate.event.spi.FlushEvent
import org.hibernate.event.spi.FlushEventListener
import org.hibernate.event.spi.LoadEvent
import org.hibernate.event.spi.LoadEventListener
import org.hibernate.event.spi.PostLoadEvent
import org.hibernate.event.spi.PostLoadEventListener
import org.hibernate.jpa.event.spi.CallbackType.POST_LOAD
import org.hibernate.type.ComponentType
import org.hibernate.type.EntityType
import org.hibernate.type.Type
import org.springframework.dao.OptimisticLockingFailureException
import org.springframework.transaction.support.TransactionSynchronization
import org.springframework.transaction.support.TransactionSynchronizationManager
import java.lang.ref.WeakReference
import java.sql.Blob
import java.sql.Clob
import java.util.WeakHashMap
import java.util.concurrent.ConcurrentLinkedDeque

/**
 * Keeps the lookups of one session of Hibernate current under a lock. The session answers a `find` with the entity that
 * it has loaded earlier, although the lock's last holder may have changed the row since. With Spring Boot's default
 * `open-in-view`, one session serves a whole request.
 *
 * Only a lookup or a flush of such an entity reads its row again. Plain changes are then set in place, and any other is
 * refused. Hibernate's `refresh` would orphan the collections and embedded objects that the program holds, and defeat
 * optimistic locking.
 *
 * The class is loaded only if Hibernate is there, and calls only what its versions 6 and 7 share.
 */
internal class ViewEntities private constructor() {
    private class Grant(val lockName: String, val isHeld: () -> Boolean) {
        val nanoTime = System.nanoTime()
    }

    /** The newest is last. An asynchronous acquire adds its grant from another thread. */
    private val grants = ConcurrentLinkedDeque<Grant>()

    /** The `nanoTime` at which each entity's row was read; absent if that was before the session's first acquire. */
    private val readTimes = WeakHashMap<EntityEntry, Long>()

    /** The `nanoTime` at which each entity was loaded, or took another session's change from its row. */
    private val changeTimes = WeakHashMap<EntityEntry, Long>()

    /** The entities that have missed a change, until their refresh. A flush may erase the evidence from the row. */
    private val stale = WeakHashMap<EntityEntry, WeakReference<Any>>()

    /** Each entity's loaded state when its row was last read for a flush. The flush replaces that array. */
    private val awaitingFlush = WeakHashMap<EntityEntry, WeakReference<Any>>()

    /** Whether [select] is running its query, which is no lookup of the program. */
    private var isReading = false

    fun noteGrant(lockName: String, isHeld: () -> Boolean) {
        newestHeld()
        grants += Grant(lockName, isHeld)
    }

    /** Refers to the lease weakly, as a forgotten one must still be garbage-collected. */
    fun noteGrant(lease: Lease) {
        val weak = WeakReference(lease)
        noteGrant(lease.name) { weak.get()?.isHeld == true }
    }

    /** Returns the newest grant that is still held, and forgets the later ones. */
    private fun newestHeld(): Grant? {
        while (true) {
            val grant = grants.peekLast() ?: return null
            if (grant.isHeld()) return grant
            grants.removeLastOccurrence(grant)
        }
    }

    /** Whether a row was read before the grant, and can be read again. Hibernate's snapshot fails for an `@Any`. */
    private fun isOlder(entry: EntityEntry, grant: Grant) = entry.isExistsInDatabase &&
        (entry.status == Status.MANAGED || entry.status == Status.READ_ONLY) &&
        readTimes[entry].let { it == null || it - grant.nanoTime < 0 } &&
        entry.persister.propertyTypes.none(Type::isAnyType)

    /** Runs a query that begins at the entity `e`. It has no result if an `@SQLRestriction` hides that entity's row. */
    @Suppress("DEPRECATION") // Hibernate 6 lacks the successor of `setFlushMode`.
    private fun select(hql: String, entity: Any, session: SessionImplementor): List<Tuple> {
        // A `@Filter` would hide rows from the query that a `find` returns.
        val filters = session.loadQueryInfluencers.enabledFilters
        val suspended = filters.toMap().also { filters.clear() }
        isReading = true
        try {
            val query = session.createSelectionQuery(hql, Tuple::class.java)
            return query.setFlushMode(FlushModeType.COMMIT).setParameter("e", entity).resultList
        } finally {
            isReading = false
            filters.putAll(suspended)
        }
    }

    /** Sets the row's plain changes in the entity; any other makes it [stale]. Returns false if the row is gone. */
    @Suppress("DEPRECATION") // Hibernate 6 has only the registry of callbacks.
    private fun update(entity: Any, entry: EntityEntry, grant: Grant, session: SessionImplementor): Boolean {
        val persister = entry.persister
        val types = persister.propertyTypes
        val updatable = persister.propertyUpdateability
        val values: Array<Any?> = persister.getValues(entity)
        val loaded: Array<Any?> = entry.loadedState ?: values
        val row: Array<Any?> =
            withLobs(types, session) { persister.getDatabaseSnapshot(entry.id, session) } ?: return false
        // A snapshot has null for what is embedded or not updatable, and ignores an `@SQLRestriction`.
        val missing = comparable(entity, entry).filter { types[it] is ComponentType || !updatable[it] }
        val needsQuery = missing.isNotEmpty() || persister.hasWhereRestrictions()
        val paths = missing.joinToString { "e.${persister.propertyNames[it]}" }.ifEmpty { "1" }
        val hql = "select $paths from ${persister.entityName} e where e = :e"
        val found = if (needsQuery) withLobs(types, session) { select(hql, entity, session).firstOrNull() } else null
        missing.forEachIndexed { column, index -> row[index] = if (found == null) loaded[index] else found[column] }
        val changed = comparable(entity, entry).filter { hasChanged(types[it], row[it], loaded[it], session) }
        // Two locators of one large object are never equal, so they prove no change. Nor does a column that the entity
        // doesn't write, which the session's own statement may have set.
        val proven = changed.filter { updatable[it] && row[it] !is Blob && row[it] !is Clob }
        // A hidden row without a visible change is refused: the program may have hidden it, and expect to find it.
        val isHidden = needsQuery && found == null
        if (isHidden && proven.isNotEmpty()) return false
        // Under optimistic locking, a write that rests on the old values must still fail. A read-only entity has no
        // loaded state, which would tell the program's changes from those of the row.
        val version = persister.versionMapping?.versionAttribute?.stateArrayPosition ?: -1
        val isFixed = persister.optimisticLockStyle().isAllOrDirty || entry.loadedState == null || version in changed
        val plain =
            changed.filter { !updatable[it] || (!isFixed && isReplaceable(types[it], loaded[it], values[it], session)) }
        for (index in plain) {
            val type = types[index]
            val value = when {
                type !is EntityType || row[index] == null -> row[index]
                else -> session.internalLoad(type.associatedEntityName, row[index], true, type.isNullable)
            }
            persister.setValue(entity, index, value)
            loaded[index] = type.deepCopy(value, session.factory)
        }
        // What `@PostLoad` has derived is now old, and a second call could overwrite the program's changes.
        val derives = session.factory.eventEngine.callbackRegistry.hasRegisteredCallbacks(entity.javaClass, POST_LOAD)
        if (plain.any { updatable[it] }) changeTimes[entry] = System.nanoTime()
        val isNews = { other: EntityEntry -> changeTimes[other]?.let { it - grant.nanoTime >= 0 } == true }
        val isCurrent = !isHidden && proven.none { derives || it !in plain } &&
            ViewAssociations(entity, entry, session, isNews) { select(it, entity, session) }.areCurrent()
        if (!isCurrent) stale[entry] = WeakReference(entity)
        if (entry !in stale) readTimes[entry] = System.nanoTime()
        return true
    }

    /**
     * Updates the older entities that a query of these tables may return, and those that the program has changed. A
     * flush writes all of their columns, after which no lookup could see what the old values have replaced. `tables` is
     * null for a flush without a query.
     */
    private fun updateBeforeFlush(session: SessionImplementor, tables: Set<String>?) {
        val grant = newestHeld()?.takeUnless { isReading } ?: return
        val entries: Array<out Map.Entry<Any, EntityEntry>> =
            session.persistenceContextInternal.reentrantSafeEntityEntries()
        val queried = entries.filter { it.value.persister.synchronizedQuerySpaces.any(tables.orEmpty()::contains) }
        val older = queried.filter { isOlder(it.value, grant) }
        if (older.size <= MAX_ROWS_PER_QUERY) for ((entity, entry) in older) update(entity, entry, grant, session)
        // Most queries flush nothing, and a batch with a lock for each row must not read all earlier rows at each one.
        val isCertain by lazy {
            tables == null || queried.any { (entity, entry) -> !entry.isExistsInDatabase || isDirty(entity, entry) }
        }
        for ((entity, entry) in entries.filter { isOlder(it.value, grant) && isDirty(it.key, it.value) }) {
            val wasRead = awaitingFlush.put(entry, WeakReference(entry.loadedState))?.get() === entry.loadedState
            if (!wasRead || isCertain) update(entity, entry, grant, session)
        }
    }

    /** Refuses a stale entity. In a transaction, only the commit fails, as the program may still refresh the entity. */
    private fun refuse(entry: EntityEntry, grant: Grant, session: SessionImplementor) {
        val check = object : TransactionSynchronization {
            override fun beforeCommit(readOnly: Boolean) {
                if (entry in stale) throw staleError(grant.lockName, entry)
            }
        }
        val canWait = session.isTransactionInProgress && TransactionSynchronizationManager.isSynchronizationActive()
        if (canWait) TransactionSynchronizationManager.registerSynchronization(check) else check.beforeCommit(false)
    }

    /** Hibernate has listeners only for all sessions of a factory. This one ignores those that have seen no acquire. */
    private object Listener : LoadEventListener, PostLoadEventListener, AutoFlushEventListener, FlushEventListener {
        override fun onPostLoad(event: PostLoadEvent) {
            val view = views.get()?.get(event.session) ?: return
            val entry = event.session.persistenceContextInternal.getEntry(event.entity)
            view.readTimes[entry] = System.nanoTime()
            view.changeTimes[entry] = System.nanoTime()
            // A refresh gives the entity a new entry.
            view.stale.values.removeIf { it.get() === event.entity }
        }

        /** Follows a `find`, or a `getReference`. That one is never refused, as it often serves only as a key. */
        override fun onLoad(event: LoadEvent, type: LoadEventListener.LoadType) {
            val view = views.get()?.get(event.session) ?: return
            val isFind = type === LoadEventListener.GET
            if (!isFind && type !== LoadEventListener.LOAD) return
            val entity = Hibernate.unproxy(event.result?.takeIf(Hibernate::isInitialized) ?: return)
            val entry = event.session.persistenceContextInternal.getEntry(entity) ?: return
            val grant = view.newestHeld()?.takeIf { view.isOlder(entry, it) } ?: return
            val exists = view.update(entity, entry, grant, event.session)
            if (isFind && !exists) event.result = null
            if (isFind && exists && entry in view.stale) view.refuse(entry, grant, event.session)
        }

        /** Precedes a query in a transaction. It shows only the query's tables, not its result, so none is refused. */
        override fun onAutoFlush(event: AutoFlushEvent) {
            views.get()?.get(event.session)?.updateBeforeFlush(event.session, event.querySpaces)
        }

        override fun onFlush(event: FlushEvent) {
            views.get()?.get(event.session)?.updateBeforeFlush(event.session, null)
        }
    }

    companion object {
        /** Without a limit, a batch with a lock and a query for each row would send a quadratic number of queries. */
        private const val MAX_ROWS_PER_QUERY = 20
        private val views = ThreadLocal<WeakHashMap<Any, ViewEntities>?>()
        private val listenedFactories = WeakHashMap<Any, Unit>()

        /** Returns the object for a session of this thread; null if it can't have an entity at the grant. */
        fun of(session: Any, isAsync: Boolean): ViewEntities? {
            if (session !is SessionImplementor) return null
            if (!isAsync && session.persistenceContextInternal.numberOfManagedEntities == 0) return null
            synchronized(listenedFactories) {
                if (listenedFactories.put(session.factory, Unit) == null) {
                    val registry = session.factory.eventEngine.listenerRegistry
                    registry.getEventListenerGroup(EventType.LOAD).appendListener(Listener)
                    registry.getEventListenerGroup(EventType.POST_LOAD).prependListener(Listener)
                    registry.getEventListenerGroup(EventType.AUTO_FLUSH).prependListener(Listener)
                    registry.getEventListenerGroup(EventType.FLUSH).prependListener(Listener)
                }
            }
            return (views.get() ?: WeakHashMap<Any, ViewEntities>().also(views::set)).getOrPut(session, ::ViewEntities)
        }
    }
}

private fun staleError(lockName: String, entry: EntityEntry) = OptimisticLockingFailureException(
    "lock \"${printable(lockName)}\": a find got a ${entry.persister.entityName} that was loaded before the acquire, " +
        "and whose row or loaded associations have changed since; load it only under the lock, refresh it " +
        "there in a transaction, or set untilCommit(false) if the lock protects no rows",
)
