package io.github.fencelock

import jakarta.persistence.Tuple
import org.hibernate.Hibernate
import org.hibernate.collection.spi.PersistentCollection
import org.hibernate.engine.spi.EntityEntry
import org.hibernate.engine.spi.SessionImplementor
import org.hibernate.persister.entity.EntityPersister
import org.hibernate.type.EntityType
import org.hibernate.type.Type
import java.util.UUID

/**
 * Brings up to date what an entity's own row doesn't show: its loaded collections, and references such as the inverse
 * side of a one-to-one. Each costs one query, which [select] runs with the entity as the parameter `e`.
 */
internal class ViewAssociations(
    private val entity: Any,
    private val entry: EntityEntry,
    private val session: SessionImplementor,
    private val select: (String) -> List<Tuple>,
) {
    private val persister: EntityPersister = entry.persister
    private val values: Array<Any?> = persister.getValues(entity)
    private val loaded: Array<Any?> = entry.loadedState ?: values

    /** Returns false if an association has changed, and can't be set in place. */
    fun update(mayChange: Boolean): Boolean {
        val inRow = comparable(entity, entry)
        return loaded.indices.all { index ->
            val old = loaded[index]
            val type = persister.propertyTypes[index]
            when {
                index in inRow || !Hibernate.isPropertyInitialized(entity, persister.propertyNames[index]) -> true
                old is PersistentCollection<*> -> !old.wasInitialized() || updateCollection(index, old, mayChange)
                else -> type !is EntityType || updateReference(index, type, mayChange)
            }
        }
    }

    /** Queries the property as `c`, whose values have this type. */
    private fun join(index: Int, type: Type, columns: String = "c", order: String = ""): List<Tuple> {
        val from = "${persister.entityName} e join e.${persister.propertyNames[index]} c"
        val types = (type as? EntityType)?.getAssociatedEntityPersister(session.factory)?.propertyTypes ?: arrayOf(type)
        return withLobs(types, session) { select("select $columns from $from where e = :e $order") }
    }

    private fun updateReference(index: Int, type: EntityType, mayChange: Boolean): Boolean {
        // The other side owns the key, so the database lags behind while that side is unsaved.
        val other = loaded[index]?.takeIf(Hibernate::isInitialized)?.let(Hibernate::unproxy)
        val otherEntry = other?.let(session.persistenceContextInternal::getEntry)
        if (other != null && (otherEntry?.isExistsInDatabase != true || isDirty(other, otherEntry))) return true
        val stored = join(index, type).firstOrNull()?.get(0)
        if (listOf(loaded[index], values[index]).any { keyOf(type, it) == keyOf(type, stored) }) return true
        if (!mayChange || values[index] !== loaded[index]) return false
        persister.setValue(entity, index, stored)
        loaded[index] = stored
        return true
    }

    @Suppress("DEPRECATION", "UNCHECKED_CAST") // Hibernate 6 and 7 share only these getters of the types.
    private fun updateCollection(index: Int, collection: PersistentCollection<*>, mayChange: Boolean): Boolean {
        val state = session.persistenceContextInternal.getCollectionEntry(collection)
        val role = state?.loadedPersister ?: return true
        val type = role.elementType
        // The query would show what a `@Filter` has kept out of the collection.
        if (role.isAffectedByEnabledFilters(session) || partsOf(type).any(Type::isAnyType)) return true
        val snapshot = state.snapshot ?: return true
        val old = ((snapshot as? Map<*, *>)?.values ?: snapshot as Collection<*>).filterNotNull()
        if (collection is Map<*, *>) {
            val rows = join(index, type, "key(c), c")
            val byKey = snapshot as Map<*, *>
            return rows.size == old.size && rows.none { hasChanged(type, it[1], byKey[it[0]], session) }
        }
        val stored = join(index, type, order = if (role.hasIndex()) "order by index(c)" else "").map { it[0] }
        if (role.hasIndex()) {
            return stored.size == old.size && stored.zip(old).none { hasChanged(type, it.first, it.second, session) }
        }
        if (haveSameElements(type, stored, old)) return true
        // The program may hold a mutable element, and would then change it in vain.
        val isPlain = !role.hasOrdering() && !role.hasManyToManyOrdering() && !type.isMutable
        if (!mayChange || !isPlain || collection.isDirty || values[index] !== collection) return false
        // A cascade would save an element again that the program has removed.
        val kept = stored.filter { type !is EntityType || session.contains(it) }
        (collection as MutableCollection<Any?>).apply { clear() }.addAll(kept)
        state.postInitialize(collection, session)
        collection.clearDirty()
        return true
    }

    private fun haveSameElements(type: Type, stored: List<Any?>, old: List<Any>): Boolean {
        val unmatched = old.groupByTo(HashMap()) { keyOf(type, it) }
        return stored.size == old.size && stored.all { one ->
            val alike = unmatched[keyOf(type, one)] ?: return false
            val at = alike.indexOfFirst { !hasChanged(type, one, it, session) }
            (at >= 0).also { if (it) alike.removeAt(at) }
        }
    }

    /** Returns a key that equal elements share. Other values have none, as their column may have rounded them. */
    private fun keyOf(type: Type, value: Any?): Any? = when {
        value != null && type is EntityType -> session.factory.persistenceUnitUtil.getIdentifier(value)
        else -> value.takeIf { it is String || it is Int || it is Long || it is UUID || it is Enum<*> }
    }
}
