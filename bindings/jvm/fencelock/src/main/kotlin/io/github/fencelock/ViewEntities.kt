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
import org.hibernate.event.spi.LoadEvent
import org.hibernate.event.spi.LoadEventListener
import org.hibernate.event.spi.PostLoadEvent
import org.hibernate.event.spi.PostLoadEventListener
import org.hibernate.metamodel.mapping.Association
import org.hibernate.metamodel.mapping.EmbeddableValuedModelPart
import org.hibernate.type.ComponentType
import org.hibernate.type.EntityType
import org.hibernate.type.Type
import org.springframework.dao.OptimisticLockingFailureException
import org.springframework.transaction.support.TransactionSynchronization
import org.springframework.transaction.support.TransactionSynchronizationManager
import java.lang.ref.WeakReference
import java.math.BigDecimal
import java.math.RoundingMode
import java.time.Duration
import java.time.temporal.ChronoField.NANO_OF_SECOND
import java.time.temporal.Temporal
import java.util.Date
import java.util.WeakHashMap
import java.util.concurrent.ConcurrentLinkedDeque

/**
 * Keeps the lookups of one session of Hibernate current under a lock. The session answers a `find` with the entity that
 * it has loaded earlier, although the lock's last holder may have changed the row since. With Spring Boot's default
 * `open-in-view`, one session serves a whole request.
 *
 * Only a lookup of such an entity reads its row again. The changed properties are then set in place, as Hibernate's
 * `refresh` would orphan the collections and embedded objects that the program holds, and defeat optimistic locking.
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

    /** Whether [read] is running its query, which is no lookup of the program. */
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

    /** Returns the stored values of an entity's properties, or null if its row is gone. */
    @Suppress("DEPRECATION") // Hibernate 6 lacks the successor of `setFlushMode`.
    private fun read(entity: Any, entry: EntityEntry, session: SessionImplementor): Array<Any?>? {
        val persister = entry.persister
        val row: Array<Any?> = persister.getDatabaseSnapshot(entry.id, session) ?: return null
        // A snapshot has null for each embedded object.
        val embedded = comparable(entity, entry).filter { persister.propertyTypes[it] is ComponentType }
        if (embedded.isEmpty()) return row
        val paths = embedded.joinToString { "e.${persister.propertyNames[it]}" }
        val hql = "select $paths from ${persister.entityName} e where e = :e"
        val query = session.createSelectionQuery(hql, Tuple::class.java)
        isReading = true
        val found = try {
            query.setFlushMode(FlushModeType.COMMIT).setParameter("e", entity).singleResultOrNull
        } finally {
            isReading = false
        }
        // A filter may hide the row from the query.
        val loaded: Array<Any?> = entry.loadedState ?: persister.getValues(entity)
        embedded.forEachIndexed { column, index -> row[index] = if (found == null) loaded[index] else found[column] }
        return row
    }

    /** Sets the properties that have changed in the `row`. Returns false, and sets none, if one can't be set safely. */
    private fun update(entity: Any, entry: EntityEntry, row: Array<Any?>, session: SessionImplementor): Boolean {
        val persister = entry.persister
        val types = persister.propertyTypes
        val values: Array<Any?> = persister.getValues(entity)
        val loaded: Array<Any?> = entry.loadedState ?: values
        // A property that the program has changed keeps its value, which the next flush writes.
        val changed = comparable(entity, entry)
            .filter { hasChanged(types[it], row[it], loaded[it], session) }
            .filterNot { types[it].isDirty(loaded[it], values[it], session) }
        // Under optimistic locking, a write that rests on the old values must still fail. A read-only entity has no
        // loaded state, which would tell the program's changes from those of the row.
        val isFixed = persister.optimisticLockStyle().isAllOrDirty || entry.loadedState == null
        val version = persister.versionMapping?.versionAttribute?.stateArrayPosition
        if (changed.any { isFixed || it == version || !isReplaceable(types[it], values[it]) }) return false
        for (index in changed) {
            val type = types[index]
            val value = when {
                type !is EntityType || row[index] == null -> row[index]
                else -> session.internalLoad(type.associatedEntityName, row[index], true, type.isNullable)
            }
            persister.setValue(entity, index, value)
            loaded[index] = type.deepCopy(value, session.factory)
        }
        readTimes[entry] = System.nanoTime()
        return true
    }

    /** Refuses a stale entity. In a transaction, only the commit fails, as the program may still refresh the entity. */
    private fun refuse(entity: Any, grant: Grant, session: SessionImplementor) {
        val check = object : TransactionSynchronization {
            override fun beforeCommit(readOnly: Boolean) {
                val entry = session.persistenceContextInternal.getEntry(entity)
                if (entry != null && isOlder(entry, grant)) throw staleError(grant.lockName, entry)
            }
        }
        val canWait = session.isTransactionInProgress && TransactionSynchronizationManager.isSynchronizationActive()
        if (canWait) TransactionSynchronizationManager.registerSynchronization(check) else check.beforeCommit(false)
    }

    /** Hibernate has listeners only for all sessions of a factory. This one ignores those that have seen no acquire. */
    private object Listener : LoadEventListener, PostLoadEventListener, AutoFlushEventListener {
        override fun onPostLoad(event: PostLoadEvent) {
            val view = views.get()?.get(event.session) ?: return
            view.readTimes[event.session.persistenceContextInternal.getEntry(event.entity)] = System.nanoTime()
        }

        /** Follows a `find`, or a `getReference`. That one is never refused, as it often serves only as a key. */
        override fun onLoad(event: LoadEvent, type: LoadEventListener.LoadType) {
            val view = views.get()?.get(event.session) ?: return
            val isFind = type === LoadEventListener.GET
            if (!isFind && type !== LoadEventListener.LOAD) return
            val entity = Hibernate.unproxy(event.result?.takeIf(Hibernate::isInitialized) ?: return)
            val entry = event.session.persistenceContextInternal.getEntry(entity) ?: return
            val grant = view.newestHeld()?.takeIf { view.isOlder(entry, it) } ?: return
            val row = view.read(entity, entry, event.session)
            if ((row != null && view.update(entity, entry, row, event.session)) || !isFind) return
            if (row == null) event.result = null else view.refuse(entity, grant, event.session)
        }

        /** Precedes a query in a transaction. It shows only the query's tables, not its result, so none is refused. */
        override fun onAutoFlush(event: AutoFlushEvent) {
            val view = views.get()?.get(event.session)?.takeUnless { it.isReading } ?: return
            val grant = view.newestHeld() ?: return
            val context = event.session.persistenceContextInternal
            val entries: Array<out Map.Entry<Any, EntityEntry>> = context.reentrantSafeEntityEntries()
            val older = entries.filter { (_, entry) ->
                view.isOlder(entry, grant) && entry.persister.synchronizedQuerySpaces.any(event.querySpaces::contains)
            }
            for ((entity, entry) in older.takeIf { it.size <= MAX_ROWS_PER_QUERY }.orEmpty()) {
                view.update(entity, entry, view.read(entity, entry, event.session) ?: continue, event.session)
            }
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
                }
            }
            return (views.get() ?: WeakHashMap<Any, ViewEntities>().also(views::set)).getOrPut(session, ::ViewEntities)
        }
    }
}

/** The number of decimal places in the columns that Hibernate creates. */
private const val DEFAULT_DECIMAL_SCALE = 2

/** Returns the indexes of the loaded, updatable properties, but for those that neither a snapshot nor a query shows. */
private fun comparable(entity: Any, entry: EntityEntry): List<Int> {
    val persister = entry.persister
    return persister.propertyTypes.indices.filter {
        val key = (persister.getAttributeMapping(it) as? Association)?.foreignKeyDescriptor?.keyPart
        persister.propertyUpdateability[it] && !hasCollectionOrAny(persister.propertyTypes[it]) &&
            key !is EmbeddableValuedModelPart && Hibernate.isPropertyInitialized(entity, persister.propertyNames[it])
    }
}

private fun hasCollectionOrAny(type: Type): Boolean =
    type.isCollectionType || type.isAnyType || (type is ComponentType && type.subtypes.any(::hasCollectionOrAny))

/** Whether a property can get a new value. The program may hold a mutable one, and would then change it in vain. */
private fun isReplaceable(type: Type, value: Any?) = when {
    type is EntityType -> type.isReferenceToPrimaryKey
    else -> !type.isMutable || value == null || value is Date
}

/** Whether a column differs from the session's copy by more than its rounding of what the session has written. */
private fun hasChanged(type: Type, stored: Any?, loaded: Any?, session: SessionImplementor): Boolean = when {
    type is ComponentType -> type.subtypes.withIndex().any { (index, part) ->
        hasChanged(part, type.getPropertyValue(stored, index), type.getPropertyValue(loaded, index), session)
    }

    // A row has the key of a referenced entity, but within an embedded object the entity itself.
    type is EntityType && type.returnedClass.isInstance(stored) -> type.isDirty(stored, loaded, session)

    // Some databases drop trailing zeros, so a value with few digits says nothing about its column's scale.
    stored is BigDecimal && loaded is BigDecimal ->
        stored.compareTo(loaded.setScale(maxOf(stored.scale(), DEFAULT_DECIMAL_SCALE), RoundingMode.HALF_UP)) != 0

    stored is Temporal && loaded is Temporal && stored.isSupported(NANO_OF_SECOND) -> {
        val unit = generateSequence(1_000_000_000L) { it / 10 }.first { stored.getLong(NANO_OF_SECOND) % it == 0L }
        Duration.between(stored, loaded).abs() >= Duration.ofNanos(unit)
    }

    else -> type.isModified(stored, loaded, booleanArrayOf(true, true), session)
}

private fun staleError(lockName: String, entry: EntityEntry) = OptimisticLockingFailureException(
    "lock \"${printable(lockName)}\": a find got a ${entry.persister.entityName} that was loaded before the acquire, " +
        "and whose row has changed since; load it only under the lock, refresh it there in a transaction, or set " +
        "untilCommit(false) if the lock protects no rows",
)
