package io.github.fencelock

import jakarta.persistence.Tuple
import org.hibernate.Hibernate
import org.hibernate.collection.spi.PersistentCollection
import org.hibernate.engine.spi.EntityEntry
import org.hibernate.engine.spi.SessionImplementor
import org.hibernate.persister.entity.EntityPersister
import org.hibernate.type.ComponentType
import org.hibernate.type.EntityType
import org.hibernate.type.Type
import java.util.UUID

/**
 * Finds the changes that an entity's own row doesn't show: those of its loaded collections, and of the inverse side of
 * a one-to-one. None is set in place, as the program may be iterating over a collection, or be about to add to it.
 *
 * @param isNews Whether the session has loaded an entity under the lock, or has updated it there.
 * @param select Runs a query with the entity as the parameter `e`.
 */
internal class ViewAssociations(
    private val entity: Any,
    entry: EntityEntry,
    private val session: SessionImplementor,
    private val isNews: (EntityEntry) -> Boolean,
    private val select: (String) -> List<Tuple>,
) {
    private val persister: EntityPersister = entry.persister
    private val id: Any? = entry.id
    private val values: Array<Any?> = persister.getValues(entity)
    private val loaded: Array<Any?> = entry.loadedState ?: values

    /** Whether no other session has changed an association. Each costs one query. */
    fun areCurrent(): Boolean = loaded.withIndex().all { (index, old) ->
        val type = persister.propertyTypes[index]
        when {
            !Hibernate.isPropertyInitialized(entity, persister.propertyNames[index]) -> true

            old is PersistentCollection<*> -> !old.wasInitialized() || isCurrent(index, old)

            type is EntityType && type.isOneToOne && type.isNullable ->
                isInverseCurrent(index, type, listOf(old), type.rhsUniqueKeyPropertyName)

            else -> true
        }
    }

    /** Queries the property as `c`, whose values have this type. */
    private fun join(index: Int, type: Type, columns: String = "c", order: String = ""): List<Tuple> {
        val from = "${persister.entityName} e join e.${persister.propertyNames[index]} c"
        val types = (type as? EntityType)?.getAssociatedEntityPersister(session.factory)?.propertyTypes ?: arrayOf(type)
        val rows = withLobs(types, session) { select("select $columns from $from where e = :e $order") }
        // With `@SoftDelete`, an empty collection gives one row of nulls.
        return rows.filter { !isBlank(type, it.toArray().last()) }
    }

    @Suppress("DEPRECATION") // Hibernate 6 and 7 share only this getter of the elements' type.
    private fun isCurrent(index: Int, collection: PersistentCollection<*>): Boolean {
        val state = session.persistenceContextInternal.getCollectionEntry(collection)
        val role = state?.loadedPersister ?: return true
        val type = role.elementType
        // The query would show what a `@Filter` has kept out of the collection.
        if (role.isAffectedByEnabledFilters(session) || partsOf(type).any(Type::isAnyType)) return true
        val snapshot = state.snapshot ?: return true
        val old = elementsOf(snapshot).filterNot { isBlank(type, it) }
        val isKeyUpdatable = role.attributeMapping.keyDescriptor.keyPart.getSelectable(0).isUpdateable
        val isInverse = role.isInverse || (role.isOneToMany && !isKeyUpdatable && !role.hasIndex())
        if (isInverse && type is EntityType) return isInverseCurrent(index, type, old, role.mappedByProperty)
        if (collection is Map<*, *>) {
            val rows = join(index, type, "key(c), c")
            val byKey = snapshot as Map<*, *>
            return rows.size == old.size && rows.none { hasChanged(type, it[1], byKey[it[0]], session) }
        }
        val stored = join(index, type, order = if (role.hasIndex()) "order by index(c)" else "").map { it[0] }
        if (stored.size != old.size) return false
        if (role.hasIndex()) return stored.zip(old).none { hasChanged(type, it.first, it.second, session) }
        val unmatched = old.groupByTo(HashMap()) { keyOf(type, it) }
        return stored.all { one ->
            val alike = unmatched[keyOf(type, one)] ?: return false
            val at = alike.indexOfFirst { !hasChanged(type, one, it, session) }
            (at >= 0).also { if (it) alike.removeAt(at) }
        }
    }

    /** The other side of this association owns the key, and many programs change only that side. */
    private fun isInverseCurrent(index: Int, type: EntityType, old: List<Any?>, mappedBy: String?): Boolean {
        val stored = join(index, type).map { it[0] }
        val (storedKeys, oldKeys, keys) =
            listOf(stored, old, elementsOf(values[index])).map { all -> all.mapTo(HashSet()) { keyOf(type, it) } }
        val added = stored.filter { keyOf(type, it).let { key -> key !in oldKeys && key !in keys } }
        val gone = old.filterNotNull().filter { keyOf(type, it).let { key -> key !in storedKeys && key in keys } }
        return added.all { isOwnChange(it, mappedBy, true) } && gone.all { isOwnChange(it, mappedBy, false) }
    }

    /** Whether this session has itself linked the other entity to [entity], or unlinked it. */
    private fun isOwnChange(other: Any, mappedBy: String?, isLinked: Boolean): Boolean {
        if (!Hibernate.isInitialized(other)) return false
        val entry = session.persistenceContextInternal.getEntry(Hibernate.unproxy(other)) ?: return true
        if (!entry.isExistsInDatabase || entry.status.isDeletedOrGone) return true
        if (isNews(entry)) return false
        val state: Array<Any?> = entry.loadedState ?: return isLinked
        val link = state.getOrNull(entry.persister.propertyNames.indexOf(mappedBy))
        val pointsHere = { one: Any? ->
            one == id || (persister.mappedClass.isInstance(one) && idOf(one) == idOf(entity))
        }
        if (link is PersistentCollection<*>) {
            return link.wasInitialized() && elementsOf(link).any(pointsHere) == isLinked
        }
        if (isLinked && pointsHere(link)) return true
        // The session may have written a plain column, or one that an `@SQLRestriction` reads.
        val types = entry.persister.propertyTypes
        val row: Array<Any?> =
            withLobs(types, session) { entry.persister.getDatabaseSnapshot(entry.id, session) } ?: return false
        return comparable(Hibernate.unproxy(other), entry).none {
            entry.persister.propertyUpdateability[it] && types[it] !is ComponentType &&
                hasChanged(types[it], row[it], state[it], session)
        }
    }

    private fun idOf(one: Any?): Any? = session.factory.persistenceUnitUtil.getIdentifier(one)

    /** Returns a key that equal elements share. Other values have none, as their column may have rounded them. */
    private fun keyOf(type: Type, value: Any?): Any? = when {
        value != null && type is EntityType -> idOf(value)
        else -> value.takeIf { it is String || it is Int || it is Long || it is UUID || it is Enum<*> }
    }
}

/** Whether all columns of a value are null. Hibernate stores such an element, but doesn't load it. */
private fun isBlank(type: Type, value: Any?): Boolean = value == null ||
    (type is ComponentType && type.subtypes.indices.all { type.getPropertyValue(value, it) == null })

/** Returns the elements of a collection, the values of a map, or a reference by itself. */
private fun elementsOf(value: Any?): List<Any> =
    ((value as? Map<*, *>)?.values ?: value as? Collection<*> ?: listOf(value)).filterNotNull()
