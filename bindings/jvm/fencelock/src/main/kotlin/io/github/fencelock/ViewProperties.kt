// Compares the properties of an entity with those of its row, for [ViewEntities].

package io.github.fencelock

import org.hibernate.Hibernate
import org.hibernate.bytecode.enhance.spi.LazyPropertyInitializer.UNFETCHED_PROPERTY
import org.hibernate.collection.spi.PersistentCollection
import org.hibernate.engine.spi.EntityEntry
import org.hibernate.engine.spi.SessionImplementor
import org.hibernate.metamodel.mapping.Association
import org.hibernate.metamodel.mapping.EmbeddableValuedModelPart
import org.hibernate.type.BasicType
import org.hibernate.type.ComponentType
import org.hibernate.type.EntityType
import org.hibernate.type.Type
import org.hibernate.type.descriptor.java.spi.FormatMapperBasedJavaType
import java.math.BigDecimal
import java.math.RoundingMode
import java.sql.Connection
import java.time.Duration
import java.time.temporal.ChronoField.NANO_OF_SECOND
import java.time.temporal.Temporal
import java.util.Date
import java.util.Objects

/** The number of decimal places in the columns that Hibernate creates. */
private const val DEFAULT_DECIMAL_SCALE = 2

/** Returns the indexes of the loaded properties, but for those that neither a snapshot nor a plain query shows. */
internal fun comparable(entity: Any, entry: EntityEntry): List<Int> {
    val persister = entry.persister
    return persister.propertyTypes.indices.filter {
        val attribute = persister.getAttributeMapping(it)
        val key = (attribute as? Association)?.foreignKeyDescriptor?.keyPart
        val isOpaque = partsOf(persister.propertyTypes[it]).any { part -> part.isCollectionType || part.isAnyType }
        val isColumn = persister.propertyTypes[it] is BasicType<*> && attribute.attributeMetadata.isSelectable
        (persister.propertyUpdateability[it] || isColumn) && !isOpaque && key !is EmbeddableValuedModelPart &&
            entry.loadedState?.get(it) !== UNFETCHED_PROPERTY &&
            Hibernate.isPropertyInitialized(entity, persister.propertyNames[it])
    }
}

/** Whether the program has changed an entity. Hibernate's own check fails for a reference to an unsaved one. */
internal fun isDirty(entity: Any, entry: EntityEntry): Boolean {
    val loaded: Array<Any?> = entry.loadedState ?: return false
    if (loaded.any { it is PersistentCollection<*> && it.isDirty }) return true
    val values = entry.persister.getValues(entity)
    return comparable(entity, entry).any { !entry.persister.propertyTypes[it].isSame(values[it], loaded[it]) }
}

internal fun partsOf(type: Type): List<Type> =
    if (type is ComponentType) type.subtypes.flatMap(::partsOf) else listOf(type)

/** Runs `read` without autocommit if one of the types is a large object, which PostgreSQL reads only so. */
internal fun <T> withLobs(types: Array<Type>, session: SessionImplementor, read: () -> T): T {
    if (types.flatMap(::partsOf).none { it is BasicType<*> && it.jdbcType.isLob }) return read()
    val connection: Connection = session.jdbcCoordinator.logicalConnection.physicalConnection
    if (!connection.autoCommit) return read()
    connection.autoCommit = false
    try {
        return read()
    } finally {
        // Hibernate may have returned the connection to its pool.
        if (!connection.isClosed) connection.autoCommit = true
    }
}

/**
 * Whether a property can get a new value. It can't if the program has changed it, too. The program may also hold a
 * mutable value, and would then change it in vain.
 */
internal fun isReplaceable(type: Type, loaded: Any?, value: Any?, session: SessionImplementor) = when {
    type.isDirty(loaded, value, session) -> false
    type is EntityType -> type.isReferenceToPrimaryKey
    else -> !type.isMutable || value == null || value is Date
}

/** Whether a property of the row differs from the session's copy. */
internal fun hasChanged(type: Type, stored: Any?, loaded: Any?, session: SessionImplementor): Boolean = when {
    type is ComponentType -> type.subtypes.withIndex().any { (index, part) ->
        hasChanged(part, type.getPropertyValue(stored, index), type.getPropertyValue(loaded, index), session)
    }

    // A row has the key of a referenced entity, but within an embedded object the entity itself.
    type is EntityType && type.returnedClass.isInstance(stored) -> type.isDirty(stored, loaded, session)

    else -> type.isModified(stored, loaded, booleanArrayOf(true, true), session) &&
        differs(columnValue(type, stored), columnValue(type, loaded))
}

/** Returns a converted, JSON or XML value as its column gets it, because its own class may lack `equals`. */
@Suppress("UNCHECKED_CAST")
private fun columnValue(type: Type, value: Any?): Any? = when {
    type !is BasicType<*> -> value
    type.valueConverter != null || value == null -> type.convertToRelationalValue(value)
    else -> (type.javaTypeDescriptor as? FormatMapperBasedJavaType<Any>)?.toString(value) ?: value
}

/** Whether a column differs by more than its rounding of what the session has written. */
private fun differs(stored: Any?, loaded: Any?): Boolean = when {
    // Some databases drop trailing zeros, so a value with few digits says nothing about its column's scale.
    stored is BigDecimal && loaded is BigDecimal ->
        stored.compareTo(loaded.setScale(maxOf(stored.scale(), DEFAULT_DECIMAL_SCALE), RoundingMode.HALF_UP)) != 0

    stored is Temporal && loaded is Temporal && stored.isSupported(NANO_OF_SECOND) -> {
        val unit = generateSequence(1_000_000_000L) { it / 10 }.first { stored.getLong(NANO_OF_SECOND) % it == 0L }
        Duration.between(stored, loaded).abs() >= Duration.ofNanos(unit)
    }

    else -> !Objects.deepEquals(stored, loaded)
}
